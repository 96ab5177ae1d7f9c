package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/planner/preview"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/specfile"
)

// world is a model of a cluster into which scripts inject faults. It is saved as input for ramctrl plan --observed.
type world struct{ *preview.Model }

// disconnect removes a standby from the primary's WAL senders.
func (w *world) disconnect(node string) {
	view := w.Observed.Nodes[w.Record.Primary]
	view.Report.Server.Senders = slices.DeleteFunc(view.Report.Server.Senders, func(s pg.WALSender) bool {
		return s.Application == pg.ApplicationName(node)
	})
	w.Observed.Nodes[w.Record.Primary] = view
}

// change makes the simulated cluster deviate from its spec. The argument has the form VERB=NODE. Some verbs take more
// fields after NODE, separated by colons.
func (w *world) change(what string) error {
	verb, rest, _ := strings.Cut(what, "=")
	parts := strings.Split(rest, ":")
	view, known := w.Observed.Nodes[parts[0]]
	if !known {
		return fmt.Errorf("%s: there is no node %q", what, parts[0])
	}
	r := &view.Report
	need := map[string]int{"size": 2, "drift": 5, "pending": 2, "problem": 2}[verb]
	if len(parts) < need {
		return fmt.Errorf("%s: needs %d parts", what, need)
	}
	switch verb {
	case "gone", "stopped", "adrift", "wiped", "foreign", "other-cluster", "lost":
		w.disconnect(parts[0])
	}
	switch verb {
	case "silent": // its ramd does not respond
		view.Reachable, view.SinceReport = false, 12*time.Second
	case "gone": // its ramd has not responded for a long time
		view.Reachable, view.SinceReport = false, 2*planner.RemovalTimeout
	case "unseen": // its ramd has never reported
		view = state.NodeView{}
	case "stopped": // its PostgreSQL is not running
		r.Server = pg.Server{State: pg.ServerStopped}
	case "adrift": // it receives no WAL
		r.Server.Receiver = nil
	case "wiped": // its data directory is missing
		r.Data, r.Server = pg.DataDirectory{State: pg.DirAbsent}, pg.Server{State: pg.ServerStopped}
	case "foreign": // its data directory contains unrelated files
		r.Data, r.Server = pg.DataDirectory{State: pg.DirForeign}, pg.Server{State: pg.ServerStopped}
	case "other-cluster": // its data directory belongs to another cluster
		r.Data.State, r.Data.SystemID, r.Data.Version = pg.DirCluster, 7311111111111111111, 15
	case "lost": // its slot on the primary has lost required WAL
		return w.loseSlot(parts[0])
	case "size": // node:size of its databases
		size, err := pg.ParseBytes(parts[1])
		if err != nil {
			return err
		}
		r.Server.Size = size
	case "drift": // node:where:name:have:want
		r.Drift = append(r.Drift, state.Drift{Where: parts[1], Name: parts[2], Have: parts[3], Want: parts[4]})
	case "pending": // node:setting
		r.Server.PendingRestart = append(r.Server.PendingRestart, parts[1])
	case "problem": // node:text
		r.Problem = &state.Problem{Step: state.StepStart, Text: strings.Join(parts[1:], ":"), Attempts: 4}
	default:
		return fmt.Errorf("%s: unknown change", what)
	}
	w.Observed.Nodes[parts[0]] = view
	return nil
}

func (w *world) loseSlot(node string) error {
	slots := w.Observed.Nodes[w.Record.Primary].Report.Server.Slots
	for i := range slots {
		if slots[i].Name == pg.SlotName(node) {
			slots[i].Active, slots[i].WALStatus = false, "lost"
			view := w.Observed.Nodes[node]
			view.Report.Server.Receiver = nil
			w.Observed.Nodes[node] = view
			return nil
		}
	}
	return fmt.Errorf("the primary has no slot for %q", node)
}

// observe writes to out the state of a cluster that has converged to the spec at path, and has then undergone the
// changes. If the first change is "fresh", the cluster has not accepted any spec. The change "joined=FILE" makes the
// nodes of the spec in FILE join the cluster.
func observe(out, path string, changes []string) error {
	c, err := loadSpec(path)
	if err != nil {
		return err
	}
	model, err := preview.NewModel(c)
	if err != nil {
		return err
	}
	w := &world{model}
	if len(changes) > 0 && changes[0] == "fresh" {
		changes = changes[1:]
	} else if err := w.Converge(c); err != nil {
		return err
	}
	for _, change := range changes {
		if path, ok := strings.CutPrefix(change, "joined="); ok {
			err = w.join(path)
		} else {
			err = w.change(change)
		}
		if err != nil {
			return err
		}
	}
	text, err := json.MarshalIndent(api.ObservedFile{Format: api.ObservedFormat, Record: w.Record, Observed: w.Observed}, "", "  ")
	if err != nil {
		return err
	}
	return os.WriteFile(out, text, 0o600)
}

func (w *world) join(path string) error {
	c, err := loadSpec(path)
	if err != nil {
		return err
	}
	return w.Join(c)
}

func loadSpec(path string) (*spec.Cluster, error) {
	loaded, findings, err := specfile.Load(context.Background(), []string{path}, specfile.Options{})
	if err != nil {
		return nil, err
	}
	if findings.HasErrors() {
		return nil, findings
	}
	return loaded.Spec, nil
}
