package api

import (
	"net/http"
	"strconv"
	"time"

	"github.com/ramhq/ram/reconcile/status"
)

// Overview is what the live page shows. Its texts are those of ramctrl, with the colours of a terminal as escape sequences.
type Overview struct {
	Status status.Status `json:"status"`
	// Token is the name of the token that was shown. CanOperate is set if its role is enough for everything that can be
	// previewed.
	Token      string `json:"token"`
	CanOperate bool   `json:"can_operate"`
	// Verdict says in a few words how the cluster is.
	Verdict string `json:"verdict"`
	// Nodes are in the order of those in Status.
	Nodes []OverviewNode `json:"nodes"`
	// Backups is empty if the spec has no repository.
	Backups []OverviewLine `json:"backups"`
	// Notes are what ramctrl status writes around its table: a failover in progress, warnings, what cannot be done.
	Notes string `json:"notes"`
	// Plan is what ramctrl plan prints for the spec in force.
	Plan string `json:"plan"`
	// Source is the output of ramctrl source status; empty if the cluster follows no Git source.
	Source string `json:"source"`
	// History is the output of ramctrl history for the latest revisions.
	History string `json:"history"`
}

// OverviewNode is what the live page shows of a node, in addition to its status.
type OverviewNode struct {
	Name string `json:"name"`
	// API is the host:port of its ramd; empty before that is a member.
	API string `json:"api"`
	// Upstream is the node from which a standby is to receive WAL, and Streams whether it does.
	Upstream string `json:"upstream"`
	Streams  bool   `json:"streams"`
	State    string `json:"state"`
	Lag      string `json:"lag"`
	Note     string `json:"note"`
}

// OverviewLine is a fact with its name. One without a name continues the fact before.
type OverviewLine struct {
	Name string `json:"name"`
	Text string `json:"text"`
}

// Action is what an operator can preview and then do.
type Action string

// The actions.
const (
	ActionSwitchover Action = "switchover"
	ActionRestart    Action = "restart"
	ActionPause      Action = "pause"
	ActionResume     Action = "resume"
	ActionBackup     Action = "backup"
)

// PreviewAnswer is what ramctrl shows before it does something. The text can have the colours of a terminal, as escape sequences.
type PreviewAnswer struct {
	// Text is laid out in lines and columns.
	Text string `json:"text"`
	// Question is prose that says what will be done; empty if that is refused.
	Question string `json:"question"`
	// Term is the term of the primary that a switchover would replace. Send it with the request.
	Term uint64 `json:"term,omitempty"`
}

func overview(b Backend, r *http.Request) (Overview, error) {
	zone, err := zoneIn(r)
	if err != nil {
		return Overview{}, err
	}
	return b.Overview(r.Context(), zone)
}

// zoneIn reads the time zone of the reader, in minutes east of UTC.
func zoneIn(r *http.Request) (*time.Location, error) {
	text := r.URL.Query().Get("zone")
	if text == "" {
		return time.UTC, nil
	}
	minutes, err := strconv.Atoi(text)
	if err != nil || minutes < -24*60 || minutes > 24*60 {
		return nil, Errorf(http.StatusBadRequest, "zone must be an offset in minutes east of UTC, such as 60, not %q", text)
	}
	return time.FixedZone("", minutes*60), nil
}

func preview(b Backend, r *http.Request) (PreviewAnswer, error) {
	return b.Preview(r.Context(), Action(r.PathValue("action")), r.URL.Query().Get("node"))
}
