package render

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/monitor/contention"
)

// SessionOptions selects how Sessions formats a server's sessions.
type SessionOptions struct {
	// All includes idle sessions, ramd's own, and every member of a long queue.
	All bool
	// Width limits the length of a statement's line, in characters; zero for no limit.
	Width int
}

const (
	// shownWaiters limits the sessions below one blocker, so that the blocker stays on the screen.
	shownWaiters = 5
	// maxSessionDepth limits the indentation of a chain of waiters.
	maxSessionDepth = 8
)

// Sessions formats the sessions of a node as a tree, in which each blocked session is below its blocker. Blockers come
// first, and then the oldest transactions.
func Sessions(node string, a pg.Activity, o SessionOptions, style Style) string {
	t := sessionTree{activity: a, options: o, style: style}
	roots := t.arrange()
	clients := a.Clients()
	idle := 0
	for _, b := range clients {
		if b.State == "idle" {
			idle++
		}
	}
	fmt.Fprintf(&t.out, "%s  %d of %d connections (%d reserved), %d idle, %d blocked\n",
		style.Bold("Node "+node), len(clients), a.MaxConnections, a.ReservedConnections, idle, len(a.Backends)-len(roots))
	for _, b := range roots {
		isSession := b.Type == pg.BackendClient || b.Type == pg.BackendAutovacuum
		isBusy := b.State != "idle" && !b.OfRamd()
		blocksOthers := len(t.waiters[b.PID]) > 0
		isListed := isSession && (isBusy || o.All)
		if blocksOthers || isListed {
			t.write(b, 0)
		}
	}
	return t.out.String()
}

// Session formats one process of a server like Sessions, with its whole statement.
func Session(a pg.Activity, b pg.Backend, style Style) string {
	t := sessionTree{activity: a, style: style}
	t.write(b, 0)
	return t.out.String()
}

// RecentWork formats the past sessions of a node, with a line for each period.
func RecentWork(node string, periods []contention.Work, style Style) string {
	heading := style.Bold("Node " + node)
	if len(periods) == 0 {
		return heading + "  no active session in any sample\n"
	}
	type work = contention.Work
	t := table[work]{style: style, indent: "  ", columns: []column[work]{
		{title: "FROM", cell: func(w work) cell { return plain(style.stamp(w.At)) }},
		{title: "MOST ACTIVE", cell: func(w work) cell {
			if w.Overloaded {
				return cell{text: fmt.Sprint(w.Sessions, ", overloaded"), ink: red}
			}
			return plain(fmt.Sprint(w.Sessions))
		}},
		{title: "TOP WAIT", cell: func(w work) cell { return plain(oneLine(w.Wait)) }},
		{title: "DATABASE", cell: func(w work) cell { return plain(oneLine(w.Database)) }},
		{title: "TOP STATEMENT", cell: func(w work) cell { return plain(oneLine(w.Statement)) }},
	}}
	return heading + "\n" + t.format(periods)
}

type sessionTree struct {
	activity pg.Activity
	options  SessionOptions
	style    Style
	waiters  map[int][]pg.Backend // by the PID of their blocker
	out      strings.Builder
}

// arrange sets waiters, and returns the processes that are not blocked, blockers first.
func (t *sessionTree) arrange() (roots []pg.Backend) {
	t.waiters = map[int][]pg.Backend{}
	blockers := t.activity.Blockers()
	for _, b := range t.activity.Backends {
		if blocker, blocked := blockers[b.PID]; blocked {
			t.waiters[blocker.PID] = append(t.waiters[blocker.PID], b)
		} else {
			roots = append(roots, b)
		}
	}
	return t.blockersFirst(roots)
}

// blocked returns the number of processes that wait for b, directly or through others.
func (t *sessionTree) blocked(b pg.Backend) int {
	count := 0
	for _, waiter := range t.waiters[b.PID] {
		count += 1 + t.blocked(waiter)
	}
	return count
}

func (t *sessionTree) blockersFirst(list []pg.Backend) []pg.Backend {
	return slices.SortedStableFunc(slices.Values(list), func(a, b pg.Backend) int { return t.blocked(b) - t.blocked(a) })
}

// write formats a process and its waiters.
func (t *sessionTree) write(b pg.Backend, depth int) {
	indent := "  " + strings.Repeat("   ", min(depth, maxSessionDepth))
	branch := indent
	if depth > 0 {
		branch = strings.TrimSuffix(indent, "   ") + "└─ "
	}
	headline := t.headline(b)
	if count := t.blocked(b); count > 0 {
		headline += ", " + t.style.Bad(fmt.Sprint("blocks ", count))
	}
	fmt.Fprintln(&t.out, branch+headline)
	if b.User != "" {
		origin := fmt.Sprintf("%s@%s from %s", b.User, b.Database, cmp.Or(b.Client, "the local socket"))
		if b.Application != "" {
			origin += " (" + b.Application + ")"
		}
		fmt.Fprintln(&t.out, indent+"  "+t.style.Faint(oneLine(origin)))
	}
	if b.Statement != "" {
		statement := oneLine(strings.Join(strings.Fields(b.Statement), " "))
		fmt.Fprintln(&t.out, clip(indent+"  "+statement, t.options.Width))
	}
	waiters := t.blockersFirst(t.waiters[b.PID])
	for i, waiter := range waiters {
		if i == shownWaiters && !t.options.All {
			fmt.Fprintf(&t.out, "%s└─ and %d more (--all shows them)\n", indent, len(waiters)-i)
			break
		}
		t.write(waiter, depth+1)
	}
}

func (t *sessionTree) headline(b pg.Backend) string {
	if b.Type == pg.BackendPrepared {
		return t.summary(b)
	}
	return t.style.Bold(fmt.Sprint(b.PID)) + "  " + t.summary(b)
}

// summary describes the state of a process.
func (t *sessionTree) summary(b pg.Backend) string {
	if b.Type == pg.BackendPrepared {
		return "a prepared transaction (see pg_prepared_xacts)"
	}
	text := b.State
	switch b.Type {
	case pg.BackendClient:
	case pg.BackendStartup:
		text = "WAL replay"
	default:
		text = b.Type
	}
	if !b.StateChanged.IsZero() {
		text += " for " + Elapsed(t.activity.At.Sub(b.StateChanged))
	}
	if !b.TransactionStarted.IsZero() {
		text += ", transaction " + Elapsed(t.activity.At.Sub(b.TransactionStarted))
	}
	switch {
	case b.WaitsForLock():
		text += ", waits for a lock (" + b.WaitEvent + ")"
	case b.WaitsForStandby():
		text += ", waits for a standby"
	case b.State == "active" && b.WaitEvent != "":
		text += ", waits for " + b.WaitEvent
	}
	return oneLine(text)
}
