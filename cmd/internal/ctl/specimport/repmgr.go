package specimport

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
)

// repmgrNode is a row of repmgr.nodes.
type repmgrNode struct {
	name, kind, slot string
	priority         int
	at               address
}

const (
	repmgr        = "repmgr"
	repmgrWitness = "witness"
)

// addRepmgrNodes queues the nodes registered with repmgr. Its metadata is the most reliable source of their addresses.
func (f *finder) addRepmgrNodes(ctx context.Context, conn *pgx.Conn, s *server) {
	if f.repmgr == nil {
		f.repmgr = readRepmgrNodes(ctx, conn, s)
	}
	for i, n := range f.repmgr {
		if n.kind != repmgrWitness && n.at.host != "" {
			at := n.at
			at.node, at.reason = &f.repmgr[i], fmt.Sprintf("node %q of repmgr: ", n.name)
			f.add(at)
		}
	}
}

// findRepmgrReceivers sets isReceiver for each repmgr node that could not be read but is replicating. A repmgr standby
// uses its node name as application_name.
func (f *found) findRepmgrReceivers() {
	for i, m := range f.missing {
		f.missing[i].isReceiver = m.isReceiver || m.at.node != nil && slices.ContainsFunc(f.servers, func(s *server) bool {
			return slices.ContainsFunc(s.receivers, func(r receiver) bool { return r.replays && r.name == m.at.node.name })
		})
	}
}

func (f *finder) isRepmgrNode(name string) bool {
	return slices.ContainsFunc(f.repmgr, func(n repmgrNode) bool { return n.name == name })
}

// readRepmgrNodes returns the nodes registered with repmgr. The metadata is usually in the database repmgr, but can be
// in any database.
func readRepmgrNodes(ctx context.Context, conn *pgx.Conn, s *server) []repmgrNode {
	// Other databases are searched only if the server preloads repmgr. A datconnlimit of -2 marks an invalid database,
	// whose drop was interrupted.
	rows, err := conn.Query(ctx, "SELECT datname::text FROM pg_database WHERE datallowconn AND datconnlimit <> -2 "+
		"AND (datname = $1 OR $2) ORDER BY datname <> $1, datname", repmgr, s.preloadsRepmgr())
	if err != nil {
		return nil
	}
	databases, _ := pgx.CollectRows(rows, pgx.RowTo[string])
	for _, database := range databases {
		config := conn.Config().Copy()
		config.Database = database
		if nodes := repmgrNodesIn(ctx, config); len(nodes) > 0 {
			return nodes
		}
	}
	return nil
}

// preloadsRepmgr reports whether the server preloads the library that repmgrd requires.
func (s *server) preloadsRepmgr() bool {
	return slices.Contains(pg.SplitList(s.text("shared_preload_libraries")), repmgr)
}

// repmgrNodesIn returns the nodes in a database. It returns nil if the database has no table repmgr.nodes.
func repmgrNodesIn(ctx context.Context, config *pgx.ConnConfig) []repmgrNode {
	conn, err := pgx.ConnectConfig(ctx, config)
	if err != nil {
		return nil
	}
	defer conn.Close(ctx)
	rows, err := conn.Query(ctx, "SELECT node_name, type, coalesce(slot_name, ''), priority, conninfo FROM repmgr.nodes ORDER BY node_id")
	if err != nil {
		return nil
	}
	nodes, _ := pgx.CollectRows(rows, func(row pgx.CollectableRow) (n repmgrNode, err error) {
		var conninfo string
		err = row.Scan(&n.name, &n.kind, &n.slot, &n.priority, &conninfo)
		if info, parseErr := pg.ParseConninfo(conninfo); parseErr == nil {
			n.at.host = cmp.Or(info["host"], info["hostaddr"])
			n.at.port, _ = strconv.Atoi(cmp.Or(info["port"], "5432"))
		}
		return n, err
	})
	return nodes
}

// setRepmgrNode copies the name and priority of a repmgr node to the server.
func (s *server) setRepmgrNode(n *repmgrNode) {
	if n != nil {
		s.hostname, s.priority = n.name, n.priority
	}
}

// addRepmgr adds comments about repmgr, and records the nodes that cannot be imported.
func (f *found) addRepmgr() {
	for i, n := range f.repmgr {
		// The slots in memberSlots get no slot block, because ram creates its own for standbys.
		f.memberSlots = append(f.memberSlots, n.slot)
		for _, s := range f.servers {
			if s.host == n.at.host && s.port == n.at.port {
				s.setRepmgrNode(&f.repmgr[i])
			}
		}
		if n.kind == repmgrWitness {
			f.leftOut = append(f.leftOut, LeftOut{
				What: fmt.Sprintf("witness %q of repmgr at %s", n.name, n.at.host),
				Why:  "ram's witness has no PostgreSQL: add a node with witness = true",
			})
		}
	}
	if len(f.repmgr) > 0 && f.servers[0].preloadsRepmgr() {
		f.remarks = append(f.remarks,
			"repmgr manages these servers. Before you apply this spec, pause it: ramctrl plan has the command. "+
				"Stop repmgrd; ram drops its replication slots.",
			"Keep the repmgr packages installed while shared_preload_libraries includes it: without them, PostgreSQL does not start.")
	}
}
