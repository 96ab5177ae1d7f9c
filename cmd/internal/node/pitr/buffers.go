package pitr

import (
	"os"

	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/cmd/internal/node/memory"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/reconcile/state"
)

// maxBuffers limits shared_buffers, because the replay of each DROP or TRUNCATE may scan all of them.
const maxBuffers = 16 * pg.GB

// Buffers returns recovery.RecoveryOptions.Buffers for the recovery of a backup that ends at or before a position.
func Buffers(env *local.Environment, e backup.Entry, end pg.LSN) func() pg.Bytes {
	return func() pg.Bytes { return spareBuffers(ownBuffers(env.Record(), env.Node), e, end) }
}

// BuffersBeside is like Buffers, but needs no node. settings are those of the host's own server, or nil.
func BuffersBeside(settings map[string]string, e backup.Entry, end pg.LSN) pg.Bytes {
	return spareBuffers(buffersIn(settings, e.Version), e, end)
}

func spareBuffers(own pg.Bytes, e backup.Entry, end pg.LSN) pg.Bytes {
	available, _ := memory.Read(os.DirFS("/")) // zero selects the smallest size
	replayed := pg.Bytes(max(end, e.StopLSN) - e.StartLSN)
	return buffersFor(replayed, available.Spare, own)
}

// buffersFor returns the shared_buffers for the replay of an amount of WAL. own is the setting of the server that runs
// beside the recovery.
func buffersFor(wal, spare, own pg.Bytes) pg.Bytes {
	// The WAL has an image of most pages that it changes, but that image may be compressed.
	useful := 2 * wal
	return min(useful, affordable(spare, own), maxBuffers)
}

// Memory returns recovery.VerifyOptions.Memory.
func Memory(env *local.Environment) func() pg.Bytes {
	return func() pg.Bytes {
		available, _ := memory.Read(os.DirFS("/")) // zero selects one session
		return affordable(available.Spare, ownBuffers(env.Record(), env.Node))
	}
}

// affordable returns the memory that a temporary server may use. own is as in buffersFor.
func affordable(spare, own pg.Bytes) pg.Bytes {
	// The host's own server may not have touched its buffers yet, in which case the kernel counts them as free.
	spare = max(spare-own, 0)
	// A restore and a job can recover at the same time. The last third is left for sessions and the page cache.
	return spare / 3
}

// ownBuffers returns the shared_buffers that are assigned to a node. It returns zero for PostgreSQL's small default, and
// in a new cluster, which has no running server.
func ownBuffers(rec *state.Record, node string) pg.Bytes {
	if rec.SystemID == 0 {
		return 0
	}
	a := rec.Assignments[node]
	return buffersIn(a.Settings, a.Server.Version)
}

func buffersIn(settings map[string]string, major int) pg.Bytes {
	setting, _ := pg.LookupSetting("shared_buffers", major)
	size, _ := pg.ParseBytes(setting.Normalize(settings["shared_buffers"]))
	return size
}
