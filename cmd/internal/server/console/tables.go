package console

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// table is the result of one SHOW command.
type table struct {
	name, about string
	columns     []column
	// limit is the default number of rows; zero if LIMIT is not supported.
	limit int
	rows  func(ctx context.Context, c Cluster, limit int) ([][]any, error)
}

// maxLimit is the highest LIMIT.
const maxLimit = 1000

// column is a column of a table. Its values are nil, string, int64, float64, bool or time.Time, according to its type.
type column struct {
	name string
	oid  uint32
}

func text(name string) column    { return column{name, pgtype.TextOID} }
func integer(name string) column { return column{name, pgtype.Int8OID} }
func boolean(name string) column { return column{name, pgtype.BoolOID} }
func instant(name string) column { return column{name, pgtype.TimestamptzOID} }

// jsonColumn is the single column of SHOW ... AS JSON.
var jsonColumn = []column{{"json", pgtype.JSONOID}}

// tables lists all tables except help. The extension, including its older versions, reads columns by name, so columns
// may be added but never removed.
var tables = []table{
	{
		name: "STATUS", about: "the status of the cluster and of this node", rows: clusterRow,
		columns: []column{
			text("cluster"), text("node"), integer("node_id"), text("role"), text("primary"), integer("primary_id"),
			integer("term"), integer("timeline"), integer("revision"), integer("nodes"), boolean("healthy"),
			boolean("converged"), boolean("paused"), text("raft_leader"), boolean("has_quorum"),
		},
	},
	{
		name: "HEALTH", about: "the health of the cluster, with one row per problem", rows: healthRows,
		columns: []column{boolean("healthy"), text("reason")},
	},
	{
		name: "NODES", about: "the nodes of the cluster", rows: nodeRows,
		columns: []column{
			integer("id"), text("name"), text("role"), text("state"), boolean("healthy"), text("host"), integer("port"),
			integer("timeline"), text("lsn"), integer("lag_bytes"), integer("replay_lag_bytes"), text("sync"),
			text("zone"), integer("last_seen_ms"), boolean("pending_restart"), text("reason"),
		},
	},
	{
		name: "REPLICATION", about: "the WAL positions and lag of the standbys", rows: replicationRows,
		columns: []column{
			text("node"), text("receiver"), text("upstream_host"), integer("upstream_port"), text("lsn"),
			text("replay_lsn"), integer("lag_bytes"), integer("replay_lag_bytes"), text("sync"),
			boolean("replay_paused"),
		},
	},
	{
		name: "EVENTS", about: "the latest events, oldest first", limit: 100, rows: eventRows,
		columns: []column{
			integer("number"), instant("at"), text("severity"), text("kind"), text("node"), text("message"),
			text("reason"),
		},
	},
	{
		name: "BACKUPS", about: "the backups in all repositories", rows: backupRows,
		columns: []column{
			text("repository"), text("id"), text("name"), text("node"), instant("started"), instant("finished"),
			integer("size"), integer("stored"), integer("timeline"), boolean("usable"), instant("verified_at"),
			text("problem"),
		},
	},
	{
		name: "METRICS", about: "the Prometheus metrics of this node", rows: metricRows,
		columns: []column{text("metric"), text("labels"), {"value", pgtype.Float8OID}},
	},
	{
		name: "VERSION", about: "the version of ramd on this node", rows: versionRow,
		columns: []column{text("node"), text("version"), instant("started")},
	},
}

var help = table{
	name: "HELP", columns: []column{text("command"), text("description")},
	rows: func(context.Context, Cluster, int) (rows [][]any, err error) {
		for _, t := range tables {
			command := "SHOW " + t.name
			if t.limit > 0 {
				command += " [LIMIT n]"
			}
			rows = append(rows, []any{command + " [AS JSON]", t.about})
		}
		return append(rows,
			[]any{addSyntax, "add a node to the spec and apply it"},
			[]any{removeSyntax, "remove a node from the spec and apply it"},
		), nil
	},
}

func clusterRow(ctx context.Context, c Cluster, _ int) ([][]any, error) {
	info, err := c.Info(ctx)
	if err != nil {
		return nil, err
	}
	s, err := c.Status(ctx)
	if err != nil {
		return nil, err
	}
	current, err := c.Spec(ctx)
	if err != nil {
		return nil, err
	}
	role := state.RoleUnknown
	for _, n := range s.Nodes {
		if n.Name == info.Node {
			role = n.Role
		}
	}
	return [][]any{{
		s.Cluster, info.Node, idOf(current.Spec, info.Node), string(role), orNull(s.Primary),
		idOf(current.Spec, s.Primary), int64(s.Term), int64(s.Timeline), int64(s.Revision), int64(len(s.Nodes)),
		len(s.Problems()) == 0, s.Converged, s.Paused, orNull(s.Raft.Leader), s.Raft.HasQuorum,
	}}, nil
}

func healthRows(ctx context.Context, c Cluster, _ int) (rows [][]any, err error) {
	s, err := c.Status(ctx)
	if err != nil {
		return nil, err
	}
	for _, reason := range s.Problems() {
		rows = append(rows, []any{false, reason})
	}
	if len(rows) == 0 {
		rows = [][]any{{true, nil}}
	}
	return rows, nil
}

func nodeRows(ctx context.Context, c Cluster, _ int) (rows [][]any, err error) {
	s, err := c.Status(ctx)
	if err != nil {
		return nil, err
	}
	current, err := c.Spec(ctx)
	if err != nil {
		return nil, err
	}
	for _, n := range s.Nodes {
		rows = append(rows, []any{
			idOf(current.Spec, n.Name), n.Name, string(n.Role), string(n.State), n.Healthy, n.Host,
			orNull(int64(n.Port)), orNull(int64(n.Timeline)), orNull(n.LSN), lagOf(n, n.LagBytes),
			lagOf(n, n.ReplayLagBytes), orNull(n.Sync), orNull(n.Zone), notNegative(n.LastSeen), n.PendingRestart,
			orNull(n.Reason),
		})
	}
	return rows, nil
}

func replicationRows(ctx context.Context, c Cluster, _ int) (rows [][]any, err error) {
	nodes, err := c.Nodes(ctx)
	if err != nil {
		return nil, err
	}
	for _, n := range nodes {
		if n.Role != state.RoleStandby {
			continue
		}
		server := n.Report.Server
		receiver := cmp.Or(server.Receiver, &pg.WALReceiver{Status: "stopped"})
		rows = append(rows, []any{
			n.Name, receiver.Status, orNull(receiver.Host), orNull(int64(receiver.Port)), orNull(n.LSN),
			position(server.ReplayLSN), lagOf(n.NodeStatus, n.LagBytes), lagOf(n.NodeStatus, n.ReplayLagBytes),
			orNull(n.Sync), server.ReplayPaused,
		})
	}
	return rows, nil
}

func eventRows(ctx context.Context, c Cluster, limit int) (rows [][]any, err error) {
	resp, err := c.LatestEvents(ctx, limit)
	if err != nil {
		return nil, err
	}
	for _, e := range resp.Events {
		rows = append(rows, []any{
			int64(e.Seq), e.At, string(e.Severity), string(e.Kind), orNull(e.Node), e.Message, orNull(e.Reason),
		})
	}
	return rows, nil
}

func backupRows(ctx context.Context, c Cluster, _ int) (rows [][]any, err error) {
	backups, err := c.Backups(ctx, "")
	if err != nil {
		return nil, err
	}
	for _, b := range backups {
		rows = append(rows, []any{
			b.Repository, b.ID, orNull(b.Name), orNull(b.Node), at(b.Started), at(b.Finished), int64(b.Size),
			int64(b.Stored), int64(b.Timeline), b.Useful(), at(b.VerifiedAt), orNull(b.Invalid),
		})
	}
	return rows, nil
}

func metricRows(ctx context.Context, c Cluster, _ int) (rows [][]any, err error) {
	text, err := c.Metrics(ctx)
	if err != nil {
		return nil, err
	}
	for line := range strings.Lines(text) {
		line = strings.TrimSpace(line)
		space := strings.LastIndexByte(line, ' ') // label values may contain spaces
		if strings.HasPrefix(line, "#") || space < 0 {
			continue
		}
		value, err := strconv.ParseFloat(line[space+1:], 64)
		if err != nil || math.IsNaN(value) || math.IsInf(value, 0) {
			continue // JSON cannot represent it
		}
		name, labels, _ := strings.Cut(line[:space], "{")
		rows = append(rows, []any{name, orNull(strings.TrimSuffix(labels, "}")), value})
	}
	return rows, nil
}

func versionRow(ctx context.Context, c Cluster, _ int) ([][]any, error) {
	info, err := c.Info(ctx)
	return [][]any{{info.Node, info.Version, at(info.Started)}}, err
}

// orNull returns v, or NULL for the zero value, which means unknown or absent.
func orNull[T comparable](v T) any {
	var zero T
	if v == zero {
		return nil
	}
	return v
}

func notNegative(n int64) any {
	if n < 0 {
		return nil
	}
	return n
}

// lagOf returns a lag of n in bytes, or NULL if it is unknown or n is not a standby.
func lagOf(n status.NodeStatus, bytes int64) any {
	if n.Role != state.RoleStandby || n.LSN == "" {
		return nil
	}
	return notNegative(bytes)
}

func position(l pg.LSN) any {
	if l == 0 {
		return nil
	}
	return l.String()
}

func at(t time.Time) any {
	if t.IsZero() {
		return nil
	}
	return t
}

// idOf returns the number of a node, or NULL if the spec does not have it.
func idOf(c *spec.Cluster, node string) any {
	if c == nil {
		return nil
	}
	if n, ok := c.Node(node); ok {
		return int64(n.ID)
	}
	return nil
}

// asJSON returns rows as one row with an array of objects.
func asJSON(columns []column, rows [][]any) ([][]any, error) {
	objects := make([]string, len(rows))
	for i, row := range rows {
		fields := make([]string, len(row))
		for j, value := range row {
			encoded, err := json.Marshal(value)
			if err != nil {
				return nil, err
			}
			fields[j] = fmt.Sprintf("%q:%s", columns[j].name, encoded)
		}
		objects[i] = "{" + strings.Join(fields, ",") + "}"
	}
	return [][]any{{"[" + strings.Join(objects, ",") + "]"}}, nil
}

// columnsOf returns the result columns; nil if the statement returns no rows.
func (s statement) columnsOf() []column {
	switch {
	case s.table == nil:
		return nil
	case s.json:
		return jsonColumn
	}
	return slices.Clip(s.table.columns)
}

// run returns the result rows.
func (s statement) run(ctx context.Context, c Cluster) ([][]any, error) {
	if s.table == nil {
		return nil, nil
	}
	rows, err := s.table.rows(ctx, c, s.limit)
	if err != nil || !s.json {
		return rows, err
	}
	return asJSON(s.table.columns, rows)
}
