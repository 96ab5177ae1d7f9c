// Package extraction recovers one table, schema or database from a backup.
//
// An extraction is a job that restores the backup to a temporary server on one node, and copies the object from there to
// the primary or into a dump. The leader's service plans and starts the job, and transfers the dump. A child
// process runs the temporary server, and package pg/instance/extract reads from it.
package extraction

import (
	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/cmd/internal/feature"
	"github.com/ramhq/ram/cmd/internal/node/jobs"
	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/cmd/internal/node/roles"
	"github.com/ramhq/ram/cmd/internal/server/operator"
	"github.com/ramhq/ram/reconcile/state"
)

// extractor is the part of extractions on a data node. It is nil on a witness, and safe for concurrent use.
type extractor struct {
	env       local.Environment
	server    *local.Server
	latest    *local.Latest
	passwords *roles.PasswordKeeper
}

// Calls are the calls that the leader makes to the node that has a dump.
type Calls struct {
	ReadDump   peer.Func[api.DumpRequest, api.DumpChunk]
	DeleteDump peer.Func[uint64, struct{}]
}

// Open returns the hooks of extractions.
func Open(n feature.Node) (hooks feature.Hooks) {
	var x *extractor
	if n.Host != nil {
		x = &extractor{env: n.Host.Env(), server: n.Host.Server, latest: n.Host.Latest(), passwords: n.Host.Passwords()}
		hooks.Workers = []local.Worker{local.Loop(x.clean)}
		hooks.Jobs = map[state.JobKind]jobs.Func{state.JobExtract: x.extract}
	}
	calls := Calls{
		ReadDump:   peer.Register(n.Calls, "read-dump", x.readDump),
		DeleteDump: peer.Register(n.Calls, "delete-dump", x.deleteDump),
	}
	hooks.Serve = func(core operator.Core, backend *api.Backend) { backend.Extract = &service{core: core, calls: calls} }
	return hooks
}
