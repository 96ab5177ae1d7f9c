package operator

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net"
	"net/http"
	"slices"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/cmd/internal/render"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/monitor/activity"
	"github.com/ramhq/ram/reconcile/monitor/contention"
	"github.com/ramhq/ram/reconcile/monitor/health"
	"github.com/ramhq/ram/reconcile/state"
)

// ActivityService reports the load of the servers, and what fills their disks. It does not require a leader.
type ActivityService struct {
	store  statestore.Store
	status *StatusService

	callLoadPoints    peer.Func[activity.Grid, []activity.Point]
	callTopStatements peer.Func[api.StatementsRequest, api.TopStatements]
	callSizes         peer.Func[api.SizesRequest, api.Sizes]
	callReadSessions  peer.Func[bool, pg.Activity]
}

// historyTimeout is short, because the history matters most when a host is lost, and the others have its samples.
const historyTimeout = 2 * time.Second

// maxStatementLength limits a statement without its literals, in characters.
const maxStatementLength = 1000

// checkActivityFormat returns an API error while a member may lack the calls of this service. subject is a plural.
func checkActivityFormat(rec *state.Record, subject string) error {
	if rec.Format < activity.Format {
		return api.Errorf(http.StatusConflict, "%s need cluster version %d: upgrade ramd on all hosts", subject, activity.Format)
	}
	return nil
}

// ActivityHistory implements api.ActivityService.
func (s *ActivityService) ActivityHistory(
	ctx context.Context, node string, period time.Duration,
) (api.ActivityHistory, error) {
	rec := s.store.Record()
	if err := checkActivityFormat(rec, "the charts"); err != nil {
		return api.ActivityHistory{}, err
	}
	if _, err := selectMembers(rec, node); err != nil {
		return api.ActivityHistory{}, err
	}
	// Every data node has copies of the samples of a primary.
	servers, _ := selectServers(rec, "")
	now := time.Now()
	grid := activity.GridOf(now, period, node)
	ctx, cancel := context.WithTimeout(ctx, historyTimeout)
	defer cancel()
	missing := map[string]string{}
	var points [][]activity.Point
	for _, result := range s.callLoadPoints.OnEach(ctx, servers, grid) {
		if result.Err != nil {
			missing[result.Node] = describeMissing(result.Err)
			continue
		}
		points = append(points, result.Value)
	}
	if len(points) == 0 && len(servers) > 0 {
		return api.ActivityHistory{}, errNotRead("the samples", servers[0], missing[servers[0]])
	}
	return api.ActivityHistory{Charts: activity.ChartsOf(rec, grid, grid.MostComplete(points), now), Missing: missing}, nil
}

const ramdUnreachable = "its ramd is unreachable"

// describeMissing returns the reason why a response lacks a node. The node's condition has the cause of a failure to
// connect, so it is not repeated.
func describeMissing(err error) string {
	if failure, ok := errors.AsType[*net.OpError](err); ok && failure.Op == "dial" {
		return ramdUnreachable
	}
	return describeCallError(err)
}

// errNotRead returns the API error for a call that has failed.
func errNotRead(subject, node, reason string) error {
	return api.Errorf(http.StatusServiceUnavailable, "could not read %s of node %s: %s: see ramctrl status", subject, node, reason)
}

// selectServer returns the named data node, or the primary if the name is empty. subject is as for checkActivityFormat.
func selectServer(rec *state.Record, name, subject string) (string, error) {
	if err := checkActivityFormat(rec, subject); err != nil {
		return "", err
	}
	name = cmp.Or(name, rec.Primary)
	if name == "" || rec.Spec == nil {
		return "", api.Errorf(http.StatusConflict, "the cluster has no primary: see ramctrl status")
	}
	if _, isMember := rec.Members[name]; !isMember {
		return "", errNoNode(name)
	}
	if n, known := rec.Spec.Node(name); known && !n.HasData() {
		return "", api.Errorf(http.StatusConflict, "node %s is a witness, which has no PostgreSQL server: name another node", name)
	}
	return name, nil
}

// statementFilter returns the function that removes from a statement what the sender of a request may not see, and
// whether that keeps the literals.
func statementFilter(ctx context.Context, rec *state.Record) (filter func(string) string, literals bool) {
	redactor := rec.SensitiveValues().Redactor()
	if api.HolderIn(ctx).Role.Includes(api.Admin) {
		return redactor.Redact, true
	}
	return func(statement string) string {
		return redactor.Redact(contention.WithoutLiterals(statement, maxStatementLength))
	}, false
}

// TopStatements implements api.ActivityService.
func (s *ActivityService) TopStatements(ctx context.Context, r api.StatementsRequest) (api.TopStatements, error) {
	rec := s.store.Record()
	node, err := selectServer(rec, r.Node, "the top statements")
	if err != nil {
		return api.TopStatements{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, r.Watch+api.UsageTimeout)
	defer cancel()
	top, err := s.callTopStatements(ctx, node, r)
	if err != nil {
		return api.TopStatements{}, errNotRead("the statements", node, describeCallError(err))
	}
	filter, literals := statementFilter(ctx, rec)
	top.Node = node
	top.Literals = literals
	// pg_stat_statements keeps the constants of many utility statements, such as passwords, and all comments.
	for i, statement := range top.Statements {
		top.Statements[i].Statement = filter(statement.Statement)
	}
	return top, nil
}

// Sizes implements api.ActivityService.
func (s *ActivityService) Sizes(ctx context.Context, r api.SizesRequest) (api.Sizes, error) {
	node, err := selectServer(s.store.Record(), r.Node, "the sizes of tables")
	if err != nil {
		return api.Sizes{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, api.UsageTimeout)
	defer cancel()
	sizes, err := s.callSizes(ctx, node, r)
	if err != nil {
		return api.Sizes{}, errNotRead("the sizes", node, describeCallError(err))
	}
	if len(sizes.Databases) == 0 {
		return api.Sizes{}, api.Errorf(http.StatusNotFound, "node %s has no database %q: see ramctrl nodes space", node, r.Database)
	}
	sizes.Node = node
	return sizes, nil
}

// Locks implements api.ActivityService.
func (s *ActivityService) Locks(ctx context.Context) (api.Locks, error) {
	rec := s.store.Record()
	servers, _ := selectServers(rec, "")
	ctx, cancel := context.WithTimeout(ctx, ramdTimeout)
	defer cancel()
	results := peer.FanOut(servers, func(node string) (pg.Activity, error) {
		a, err := s.callReadSessions(ctx, node, true)
		if err != nil && ctx.Err() == nil {
			// A statement in a database with another encoding may not be convertible.
			return s.callReadSessions(ctx, node, false)
		}
		return a, err
	})
	filter, literals := statementFilter(ctx, rec)
	mayCancel := api.HolderIn(ctx).Role.Includes(api.Operator)
	locks := api.Locks{At: time.Now().UTC(), Literals: literals, Sessions: []api.LockSession{}, Missing: map[string]string{}}
	for _, result := range results {
		if result.Err != nil {
			locks.Missing[result.Node] = describeMissing(result.Err)
			continue
		}
		sessions, omitted := render.LockQueues(result.Node, result.Value)
		locks.Omitted += omitted
		for _, session := range sessions {
			session.Statement = filter(session.Statement)
			if !mayCancel {
				session.Cancel = nil
			}
			locks.Sessions = append(locks.Sessions, session)
		}
	}
	// An empty list must not suggest that no session is blocked.
	if len(servers) > 0 && len(locks.Missing) == len(servers) {
		return api.Locks{}, errNotRead("the sessions", servers[0], locks.Missing[servers[0]])
	}
	return locks, nil
}

// Disks implements api.ActivityService.
func (s *ActivityService) Disks(ctx context.Context) (api.Disks, error) {
	rec, obs := s.status.observe(ctx)
	disks := api.Disks{Nodes: []api.NodeDisks{}, Missing: map[string]string{}}
	for _, name := range slices.Sorted(maps.Keys(rec.Members)) {
		view := obs.Nodes[name]
		if !view.Reachable {
			disks.Missing[name] = ramdUnreachable
			continue
		}
		node := disksOf(rec, view.Report.Displayed())
		if node.Primary {
			disks.Nodes = slices.Insert(disks.Nodes, 0, node)
		} else {
			disks.Nodes = append(disks.Nodes, node)
		}
	}
	return disks, nil
}

func disksOf(rec *state.Record, r state.Report) api.NodeDisks {
	node := api.NodeDisks{
		Node: r.Node, Primary: r.Node == rec.Primary, FileSystems: []api.FileSystemSpace{}, Retained: []api.RetainedWAL{},
	}
	for _, f := range r.FileSystems {
		if f.Size == 0 {
			continue // it could not be measured
		}
		node.FileSystems = append(node.FileSystems, api.FileSystemSpace{
			Contents: f.Uses(), SizeBytes: int64(f.Size), FreeBytes: int64(f.Free),
			Used: 1 - float64(f.Free)/float64(f.Size), Low: f.Free < f.WarnBelow(),
		})
	}
	if r.Server.OldestWAL != 0 {
		node.WALBytes = int64(r.Server.OldestWAL.Behind(r.Server.LSN))
	}
	if rec.Spec == nil {
		return node
	}
	for _, h := range health.WALHolders(rec.Spec, r) {
		node.Retained = append(node.Retained, api.RetainedWAL{
			Kind: h.Kind, Holder: h.Holder, Bytes: int64(h.Bytes), Remedy: h.Remedy,
		})
	}
	return node
}
