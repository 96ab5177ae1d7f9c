package render

import (
	"strconv"
	"strings"

	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/state"
)

// pooler is one PgBouncer of a node.
type pooler struct {
	name string
	*state.PoolerReport
}

// statusPoolers writes a line for each PgBouncer. The poolers that route to the primary come first, followed by the
// poolers on read_port. Pooler problems appear among the conditions.
func statusPoolers(out *strings.Builder, s status.Status, style Style) {
	var writes, reads []pooler
	for _, n := range s.Nodes {
		if n.Pooler != nil {
			writes = append(writes, pooler{n.Name, n.Pooler})
		}
		if n.ReadPooler != nil {
			reads = append(reads, pooler{n.Name + ", read_port", n.ReadPooler})
		}
	}
	if len(writes) == 0 {
		return
	}
	figure := func(of func(pooler) int) func(pooler) cell {
		return func(p pooler) cell {
			if p.Problem != "" {
				return plain("-")
			}
			return plain(strconv.Itoa(of(p)))
		}
	}
	t := table[pooler]{style: style, indent: "  ", columns: []column[pooler]{
		{title: "POOLER", cell: func(p pooler) cell { return plain(p.name) }},
		{title: "CONNECTED TO", cell: poolerServer},
		{title: "CLIENTS", right: true, cell: figure(func(p pooler) int { return p.Clients })},
		{title: "WAITING", right: true, cell: figure(func(p pooler) int { return p.Waiting })},
		{title: "LONGEST WAIT", right: true, cell: poolerWait},
		{title: "SERVER CONNECTIONS", right: true, cell: figure(func(p pooler) int { return p.Connections })},
	}}
	out.WriteString("\n" + t.format(append(writes, reads...)))
}

func poolerServer(p pooler) cell {
	if p.Problem != "" {
		return cell{text: "not usable", ink: red}
	}
	return plain(dash(p.Server))
}

func poolerWait(p pooler) cell {
	if p.Waiting == 0 {
		return plain("-")
	}
	return plain(Elapsed(p.LongestWait))
}
