package render

import (
	"fmt"
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/state"
)

// Replication formats the replication status of the standbys, and the WAL retained by the primary's slots.
func Replication(r status.Replication, style Style) string {
	type standby = status.StandbyStatus
	standbys := table[standby]{style: style, columns: []column[standby]{
		{title: "STANDBY", cell: func(s standby) cell { return plain(s.Node) }},
		{title: "RECEIVER", cell: receiver},
		{title: "FROM", cell: func(s standby) cell { return plain(dash(s.Upstream)) }},
		{title: "SYNC", cell: func(s standby) cell { return plain(dash(s.Sync)) }},
		{title: "RECEIVED", cell: func(s standby) cell { return plain(dash(s.LSN)) }},
		{title: "REPLAYED", cell: func(s standby) cell { return plain(dash(s.ReplayLSN)) }},
		{title: "RECEIVE LAG", right: true, cell: func(s standby) cell {
			return plain(unlessUnknown(s.LagBytes >= 0, pg.Bytes(s.LagBytes).Human()))
		}},
		{title: "REPLAY LAG", right: true, cell: func(s standby) cell {
			return plain(unlessUnknown(s.ReplayLagBytes >= 0, pg.Bytes(s.ReplayLagBytes).Human()))
		}},
		{title: "REPLAY DELAY", right: true, cell: func(s standby) cell {
			return plain(unlessUnknown(s.LagSeconds >= 0, fmt.Sprintf("%.3gs", s.LagSeconds)))
		}},
	}}
	type slot = status.SlotStatus
	slots := table[slot]{style: style, columns: []column[slot]{
		{title: "SLOT", cell: func(s slot) cell { return plain(s.Name) }},
		{title: "KIND", cell: func(s slot) cell { return plain(map[bool]string{true: "logical", false: "physical"}[s.Logical]) }},
		{title: "IN USE", cell: func(s slot) cell { return plain(yesNo(s.Active)) }},
		{title: "KEEPS", right: true, cell: retained},
	}}
	if slices.ContainsFunc(r.Slots, func(s slot) bool { return s.Logical }) {
		slots.columns = append(slots.columns,
			column[slot]{title: "LAG", right: true, cell: func(s slot) cell {
				return plain(unlessUnknown(s.ConfirmedLSN != 0, pg.Bytes(s.LagBytes).Human()))
			}},
			column[slot]{title: "COPIES", cell: copies})
	}
	text := commitsWaitFor(r) + "\n"
	if len(r.Standbys) > 0 {
		text += "\n" + standbys.fitted(r.Standbys, "REPLAYED", "RECEIVED").format(r.Standbys)
	}
	if len(r.Slots) > 0 {
		text += "\n" + slots.format(r.Slots)
	}
	return text
}

func retained(s status.SlotStatus) cell {
	if s.Problem != "" || s.Invalidated() {
		return cell{"lost", red}
	}
	return plain(pg.Bytes(s.RetainedBytes).Human())
}

func copies(s status.SlotStatus) cell {
	text := dash(strings.Join(s.Copies, ", "))
	if len(s.MissingOn) > 0 {
		return cell{text + " (missing on " + strings.Join(s.MissingOn, ", ") + ")", yellow}
	}
	return plain(text)
}

func commitsWaitFor(r status.Replication) string {
	switch {
	case r.Primary == "":
		return "There is no primary."
	case r.SyncStandbys == 0:
		return fmt.Sprintf("Primary %s: commits do not wait for a standby.", r.Primary)
	}
	set := state.SyncSet{K: r.SyncStandbys, Members: r.Synchronous}
	return fmt.Sprintf("Primary %s: commits wait for %s.", r.Primary, state.DescribeStandbys(set))
}

func receiver(s status.StandbyStatus) cell {
	switch {
	case s.Stopped:
		return cell{"stopped by an operator", yellow}
	case s.ReplayPaused:
		return cell{s.Receiver + ", replay paused", yellow}
	case s.Receiver != "streaming":
		return cell{s.Receiver, red}
	}
	return plain(s.Receiver)
}

func unlessUnknown(known bool, text string) string {
	if !known {
		return "-"
	}
	return text
}
