package sim

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// ParseSpec parses a one-line spec: a list of nodes, followed by clauses separated by semicolons.
//
//	a b(priority=0,port=5433,work_mem=1MB) w(witness); k=2; max_connections=300; hba host all all 10.0.0.0/8 md5
//	a b c; async; window=0 2 * * * for 2h
//
// Nodes are numbered from 1 unless id=N is given. The address is 10.0.1.ID for the first 249 IDs, then 10.0.2.0 and so
// on. ParseSpec returns an error for a malformed node or clause, but does not validate the spec.
func ParseSpec(text string) (*spec.Cluster, error) {
	c := spec.NewCluster("sim")
	c.Postgres.Version = major
	clauses := strings.Split(text, ";")
	for i, word := range strings.Fields(clauses[0]) {
		n, err := parseNode(word, i+1)
		if err != nil {
			return nil, err
		}
		c.Nodes = append(c.Nodes, n)
	}
	c.SetDefaultSyncStandbys()
	for _, clause := range clauses[1:] {
		if err := parseClause(c, strings.TrimSpace(clause)); err != nil {
			return nil, err
		}
	}
	return c, nil
}

func parseNode(word string, position int) (spec.Node, error) {
	name, options, _ := strings.Cut(strings.TrimSuffix(word, ")"), "(")
	n := spec.NewNode(name, position)
	for option := range strings.SplitSeq(options, ",") {
		key, value, _ := strings.Cut(option, "=")
		number, err := strconv.Atoi(value)
		switch key {
		case "":
			err = nil
		case "witness":
			n.Witness, err = true, nil
		case "wal":
			n.Witness, n.WAL, err = true, true, nil
		case "priority":
			n.Priority = number
		case "port":
			n.Ports.Postgres = number
		case "api":
			n.Ports.API = number
		case "id":
			n.ID = number
		case "memory":
			n.Resources.Memory, err = pg.ParseBytes(value)
		case "cpus":
			n.Resources.CPUs = number
		case "site":
			n.Site, err = value, nil
		case "upstream":
			n.Upstream, err = value, nil
		case "delay":
			n.Priority, err = 0, n.Delay.UnmarshalText([]byte(value))
		case "zone":
			n.Zone, err = value, nil
		case "wal_dir":
			n.WALDir, err = value, nil
		case "dir":
			n.DataDir, err = value, nil
		default:
			if n.Parameters == nil {
				n.Parameters = map[string]string{}
			}
			n.Parameters[key], err = value, nil
		}
		if err != nil {
			return n, fmt.Errorf("node %s: %w", word, err)
		}
	}
	n.Host = fmt.Sprintf("10.0.%d.%d", 1+n.ID/250, n.ID%250)
	return n, nil
}

func parseClause(c *spec.Cluster, clause string) error {
	key, value, assigned := strings.Cut(clause, "=")
	line, isHBA := strings.CutPrefix(clause, "hba ")
	switch {
	case isHBA:
		c.Postgres.HBA = append(c.Postgres.HBA, line)
	case clause == "async":
		c.Replication.Mode, c.Replication.SyncStandbys = spec.ModeAsync, 0
	case clause == "archive":
		c.Repositories, c.Archive = []spec.Repository{{Name: "main", URL: "file:///backups"}}, &spec.Archive{Repository: "main"}
	case !assigned:
		return fmt.Errorf("clause %q: neither hba, async, archive nor name=value", clause)
	case key == "clone_from":
		c.Replication.CloneFrom = spec.CloneSource(value)
	case key == "name":
		c.Name = value
	case key == "existing":
		c.Bootstrap = &spec.Bootstrap{Existing: &spec.Existing{SystemIdentifier: value, Superuser: pg.Superuser}}
	case key == "slot":
		c.Slots = append(c.Slots, spec.Slot{Name: value})
	case key == "report":
		c.Drift = &spec.Drift{Report: strings.Fields(value), Ignore: cmp.Or(c.Drift, &spec.Drift{}).Ignore}
	case key == "ignore":
		c.Drift = &spec.Drift{Report: cmp.Or(c.Drift, &spec.Drift{}).Report, Ignore: strings.Fields(value)}
	case key == "window":
		window := spec.NewMaintenanceWindow(fmt.Sprintf("w%d", len(c.MaintenanceWindows)+1))
		schedule, duration, _ := strings.Cut(value, " for ")
		window.Schedule = schedule
		err := window.Duration.UnmarshalText([]byte(duration))
		c.MaintenanceWindows = append(c.MaintenanceWindows, window)
		return err
	case key == "wal_dir":
		c.Postgres.WALDir = value
	case key == "version":
		c.Postgres.Version, _ = strconv.Atoi(value)
	case key == "memory":
		return c.Postgres.Resources.Memory.UnmarshalText([]byte(value))
	case key == "cpus":
		cpus, err := strconv.Atoi(value)
		c.Postgres.Resources.CPUs = cpus
		return err
	case key == "on_standby_loss":
		c.Replication.OnStandbyLoss = spec.OnStandbyLoss(value)
	case key == "survive":
		c.Replication.Survive = spec.Survive(value)
	case key == "k":
		k, err := strconv.Atoi(value)
		c.Replication.SyncStandbys = k
		return err
	default:
		if c.Postgres.Parameters == nil {
			c.Postgres.Parameters = map[string]string{}
		}
		c.Postgres.Parameters[key] = value
	}
	return nil
}

// ObservedWith returns the leader's observations with the modifications in text, which lists nodes and their
// deviations:
//
//	a runs max_connections=300; b stopped, problem no space left; c silent 1m
//
// It returns an error for an unknown or malformed phrase.
func (w *World) ObservedWith(text string) (state.Observed, error) {
	obs := w.Observed()
	for name, v := range obs.Nodes {
		v.NewlyWritable = false // the text describes a later moment
		obs.Nodes[name] = v
	}
	for clause := range strings.SplitSeq(text, ";") {
		name, phrases, _ := strings.Cut(strings.TrimSpace(clause), " ")
		if name == "" {
			continue
		}
		v := obs.Nodes[name]
		v.Report.Server.Settings = maps.Clone(v.Report.Server.Settings)
		v.Report.Server.Slots = slices.Clone(v.Report.Server.Slots)
		for phrase := range strings.SplitSeq(phrases, ",") {
			if err := applyPhrase(&v, strings.TrimSpace(phrase)); err != nil {
				return obs, fmt.Errorf("%s: %w", clause, err)
			}
		}
		obs.Nodes[name] = v
	}
	return obs, nil
}

// applyPhrase modifies the view of one node according to a phrase.
func applyPhrase(v *state.NodeView, phrase string) (err error) {
	verb, rest, _ := strings.Cut(phrase, " ")
	r := &v.Report
	switch verb {
	case "silent":
		v.Reachable = false
		v.SinceReport, err = time.ParseDuration(cmp.Or(rest, "5s"))
	case "late": // the age of a report that is not overdue yet
		v.SinceReport, err = time.ParseDuration(rest)
	case "unsent": // how long the primary has not sent it WAL
		v.NotSentWALFor, err = time.ParseDuration(rest)
	case "streaming": // how long it has reported a streaming WAL receiver
		v.StreamingFor, err = time.ParseDuration(rest)
	case "lags": // how far it trails the acknowledged commits
		v.CommitLag.Age, err = time.ParseDuration(rest)
	case "unheard":
		*v = state.NodeView{}
	case "pending":
		r.Server.PendingRestart = strings.Fields(rest)
	case "defines": // the settings of its libraries that need a restart
		r.Server.LibraryStartSettings = strings.Fields(rest)
	case "runs":
		key, value, _ := strings.Cut(rest, "=")
		r.Server.Settings[key] = value
	case "rejects": // PostgreSQL does not start with a setting, and keeps the last working value
		r.Rejected = &state.RejectedSettings{Names: strings.Fields(rest), Reason: "PostgreSQL would not start: FATAL"}
	case "rejects-reload":
		r.RejectedReload = &state.RejectedSettings{Names: strings.Fields(rest), Reason: "PostgreSQL rejects line 9"}
	case "logical-slots":
		for _, name := range strings.Fields(rest) {
			r.Server.LogicalSlots = append(r.Server.LogicalSlots, pg.Slot{Name: name})
		}
	case "crashes":
		r.Server.Crashes, err = strconv.Atoi(rest)
	case "prepared":
		r.Server.Transactions.Prepared, err = strconv.Atoi(rest)
	case "drift":
		r.Drift = append(r.Drift, state.Drift{Where: "ALTER SYSTEM", Name: rest, Have: "manual"})
	case "problem", "impossible": // "impossible" means that a retry cannot succeed
		r.Problem = &state.Problem{Code: state.CodeActionFailed, Text: rest, Attempts: 1, Impossible: verb == "impossible"}
	case "free": // free space on a 100 GB file system
		r.FileSystems = []state.FileSystem{fileSystemWith(0)}
		r.FileSystems[0].Free, err = pg.ParseBytes(rest)
	case "lsn":
		r.Server.LSN, err = pg.ParseLSN(rest)
		if r.Server.Recovery {
			r.Server.ReplayLSN = r.Server.LSN
		}
	case "awaits": // a standby that is not yet consistent waits for WAL from this LSN
		r.Server = pg.Server{State: pg.ServerStarting}
		r.LoadedSerial, r.StartedSerial = 0, 0
		r.NotStreamingFor = 10 * time.Second
		r.Server.AwaitedWAL, err = pg.ParseLSN(rest)
	case "apart": // the time since it last streamed
		r.NotStreamingFor, err = time.ParseDuration(rest)
	case "fetched": // the time since it last fetched WAL from the archive
		r.SinceArchiveFetch, err = time.ParseDuration(rest)
	case "without-sender":
		r.Server.Senders = slices.DeleteFunc(slices.Clone(r.Server.Senders), func(s pg.WALSender) bool {
			return s.Application == pg.ApplicationName(rest)
		})
	case "cannot-reach", "unchecked", "rejects-logins":
		return applyLinkPhrase(r, verb, rest)
	case "slot-lost", "slot-dropped":
		return applySlotPhrase(r, verb, pg.SlotName(rest))
	default:
		if !applyStatePhrase(r, verb) {
			return fmt.Errorf("%q is not a phrase about a node", phrase)
		}
	}
	return err
}

// applyStatePhrase applies a one-word phrase about the server, its data or its applied assignment. It returns false for
// an unknown phrase.
func applyStatePhrase(r *state.Report, phrase string) (known bool) {
	switch phrase {
	case "stopped", "starting", "hung", "stopping", "unknown":
		r.Server = pg.Server{State: pg.ServerState(phrase)}
		r.LoadedSerial, r.StartedSerial = 0, 0
	case "absent":
		r.Server, r.Data = pg.Server{State: pg.ServerStopped}, pg.DataDirectory{State: pg.DirAbsent}
		r.LoadedSerial, r.StartedSerial, r.WrittenSerial = 0, 0, 0
	case "unreadable": // its control file is damaged, and its marker is intact
		r.Data = pg.DataDirectory{Generation: r.Data.Generation}
		r.WrittenSerial, r.AppliedSerial = 0, 0
		r.Problem = &state.Problem{Code: state.CodeActionFailed, Text: "pg_control is damaged", Attempts: 1}
	case "witnessing": // its ramd was started as a witness
		r.Server, r.Data = pg.Server{}, pg.DataDirectory{}
		r.LoadedSerial, r.StartedSerial, r.WrittenSerial = 0, 0, 0
	case "foreign":
		r.Server, r.Data = pg.Server{State: pg.ServerStopped}, pg.DataDirectory{State: pg.DirForeign}
	case "other-system":
		r.Data.State, r.Data.SystemID = pg.DirCluster, 999
	case "outside": // the primary of a cluster that ram did not create
		r.Data = pg.DataDirectory{State: pg.DirCluster, Version: major, SystemID: 999, Timeline: 1, ControlState: "in production"}
		r.Server = pg.Server{State: pg.ServerRunning, PID: 1, Timeline: 1}
	case "idle":
		r.Server.Receiver = nil
	case "replaced": // the packages of the next minor release are installed
		r.Server.Binaries = &pg.BinaryVersions{Running: "15.18", Installed: "15.19", Replaced: []string{"postgres"}}
	case "library-replaced":
		r.Server.Binaries = &pg.BinaryVersions{Running: "15.18", Installed: "15.18", Replaced: []string{"libssl.so.3"}}
	case "outlived":
		r.Server.Receiver = nil
		r.Server.LSN = 1
		r.Server.AllWALRead = true
	case "replaying": // it was started, and has later WAL on its disk
		r.Server.Receiver = nil
		r.Server.LSN = 1
		r.Server.AllWALRead = false
	case "paused": // replay is paused and the connection is lost
		r.Server.Receiver = nil
		r.Server.ReplayPaused = true
		r.NotStreamingFor = 10 * time.Second
	case "damaged": // the last received record is damaged
		r.Server.Receiver = nil
		r.Server.ReplayLSN = r.Server.LSN - 0x40
		r.Server.DamagedUpTo = r.Server.LSN
		r.NotStreamingFor = 10 * time.Second
	case "branched":
		r.Server.Receiver, r.Server.Timeline = nil, 9
	case "own-timeline": // it streams, but has diverged
		receiver := *r.Server.Receiver
		receiver.Timeline = 9
		r.Server.Receiver = &receiver
	case "unwritten":
		r.WrittenSerial--
		r.LoadedSerial--
		r.AppliedSerial--
	case "unsettled":
		r.AppliedSerial--
	case "restarted-before":
		r.StartedSerial = 0
	case "retired":
		r.Retired = true
	default:
		return false
	}
	return true
}

func applySlotPhrase(r *state.Report, how, slot string) error {
	i := slices.IndexFunc(r.Server.Slots, func(s pg.Slot) bool { return s.Name == slot })
	if i < 0 {
		return fmt.Errorf("there is no slot %s", slot)
	}
	if how == "slot-lost" {
		r.Server.Slots[i].WALStatus = "lost"
		return nil
	}
	r.Server.Slots = slices.Delete(r.Server.Slots, i, i+1)
	return nil
}

// PlanLines formats a plan with one line per step and per blocked node. "!" marks a step that may begin now, "<"
// precedes its dependencies, and the condition that it waits for is in brackets.
func PlanLines(p planner.Plan) []string {
	var lines []string
	ready := planner.ReadySteps(p)
	for _, s := range p.Steps {
		line := s.ID
		if slices.ContainsFunc(ready, func(r planner.Step) bool { return r.ID == s.ID }) {
			line += " !"
		}
		if len(s.After) > 0 {
			line += " < " + strings.Join(s.After, " ")
		}
		if s.WaitingFor != "" {
			line += " [" + s.WaitingFor + "]"
		}
		line += ": " + s.Reason
		if s.Destroys != "" {
			line += " -- destroys " + s.Destroys
		}
		if s.Interrupts != "" {
			line += " -- " + s.Interrupts
		}
		lines = append(lines, line)
	}
	for _, b := range p.Blocked {
		line := "blocked " + b.Node + ": " + b.Reason
		if b.Rejected {
			line = "rejected " + b.Node + ": " + b.Reason
		}
		lines = append(lines, line)
	}
	return lines
}
