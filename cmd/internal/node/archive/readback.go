package archive

import (
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/ramhq/ram/cmd/internal/node/disks"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// standbyReadsBack reports whether a standby streams from the local server, and keeps that WAL until it has read it back
// from the archive.
func (ar *Archive) standbyReadsBack() bool {
	rec, server := ar.env.Record(), ar.latest.Observation().Server
	if rec.Spec == nil || rec.Format < state.SurveyFormat {
		return false
	}
	return slices.ContainsFunc(rec.Spec.Nodes, func(n spec.Node) bool {
		return n.HasData() && server.ConfirmedBy(n.Name) && pgconf.StandbyArchives(rec.Assignments[n.Name])
	})
}

func (ar *Archive) shortOfSpace() bool { return disks.LacksRoom(ar.server.WALDir()) }

// unreadFile returns the path of an empty file whose modification time preserves Archive.unreadAt across a restart.
func (ar *Archive) unreadFile() string { return filepath.Join(ar.env.StateDir, "wal-unread") }

// recordUnread records that a file was released without having been read back.
func (ar *Archive) recordUnread(file string, cause error) {
	if ar.unreadAt.Swap(new(time.Now())) == nil {
		ar.archiveLog.Warn().Err(cause).Str("file", file).Msg("releasing WAL unread, because the disk is nearly full")
	}
	_ = os.WriteFile(ar.unreadFile(), nil, 0o600) // on a full disk, the condition lasts only until ramd stops
}

// forgetUnreadOnceVerified clears unreadAt when a later verification has read the whole archive.
func (ar *Archive) forgetUnreadOnceVerified() {
	at := ar.unreadAt.Load()
	if at == nil || !ar.wasReadAfter(*at) {
		return
	}
	if ar.unreadAt.CompareAndSwap(at, nil) {
		_ = os.Remove(ar.unreadFile()) // otherwise the next ramd removes it
	}
}

// wasReadAfter reports whether a verification that began after a time has read the whole archive.
func (ar *Archive) wasReadAfter(at time.Time) bool {
	rec := ar.env.Record()
	if rec.Spec == nil || rec.Spec.Archive == nil {
		return false
	}
	_, found := rec.LastJobOf(func(o state.Operation) bool {
		return o.Job.Result.ReadAll && o.Job.Repository == rec.Spec.Archive.Repository && o.Started.After(at)
	})
	return found
}

// reportUnread adds a warning if this node has let PostgreSQL remove WAL before its archived copy was read back, which
// happens on a nearly full disk. The warning lasts until a later verification has read the whole archive, or the spec
// has no archive.
func (ar *Archive) reportUnread(r *state.Report) {
	at := ar.unreadAt.Load()
	if at == nil || ar.wasReadAfter(*at) {
		return
	}
	if c := ar.env.Record().Spec; c == nil || c.Archive == nil {
		return
	}
	r.Conditions = append(r.Conditions, state.Condition{
		Code: state.WALUnread, Severity: state.Warning, Remedy: "free some space, and run ramctrl backup verify --all",
		Message: "archived WAL is unread: it was released without being read back, because the disk was nearly full",
	})
}
