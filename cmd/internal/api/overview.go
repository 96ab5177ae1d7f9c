package api

import (
	"net/http"
	"strconv"
	"time"

	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/state/access"
)

// Overview is the state of the cluster for the live page. Verdict, Notes, the lines of Backups and the State of a node
// are ramctrl output, including ANSI color escape sequences.
type Overview struct {
	Status status.Status `json:"status"`
	// Token is the name of the request's token, and Role its role. CanOperate is set if that is operator or higher.
	Token      string      `json:"token"`
	Role       access.Role `json:"role"`
	CanOperate bool        `json:"can_operate"`
	// Verdict summarizes the health of the cluster in a few words, and Tone is its severity.
	Verdict string `json:"verdict"`
	Tone    Tone   `json:"tone"`
	// Endpoint lists the names and the address of the endpoint, each with the clients' port; empty if the spec has none.
	Endpoint string `json:"endpoint,omitempty"`
	// Pending is empty if no change is pending. Otherwise it is an opaque key that changes with the response of /pending.
	Pending string `json:"pending,omitempty"`
	// Rollout is the run in progress, or else the last one; omitted if there has been none.
	Rollout *Rollout `json:"rollout,omitempty"`
	// Drift lists the manual changes that were recently reverted, followed by those that the nodes have last reported.
	Drift []status.NodeDrift `json:"drift"`
	// Nodes are in the order of those in Status.
	Nodes []OverviewNode `json:"nodes"`
	// Backups is empty if the spec has no repository.
	Backups []OverviewLine `json:"backups"`
	// Notes is the text that ramctrl status prints around its table, such as a failover in progress.
	Notes string `json:"notes"`
}

// Tone is the severity of a text: "good", "warn", "bad", or empty for none.
type Tone string

// The values of Tone.
const (
	ToneGood Tone = "good"
	ToneWarn Tone = "warn"
	ToneBad  Tone = "bad"
)

// OverviewNode holds the details that the live page shows for a node in addition to its status.
type OverviewNode struct {
	Name string `json:"name"`
	// API is the host:port of the node's ramd; empty until it is a member.
	API string `json:"api"`
	// Address is the host:port of its PostgreSQL, and Pooler that of its pooler. Each is empty if the node has none.
	Address string `json:"address"`
	Pooler  string `json:"pooler,omitempty"`
	// Upstream is the node from which a standby should receive WAL. Streams is set if it does.
	Upstream string `json:"upstream"`
	Streams  bool   `json:"streams"`
	State    string `json:"state"`
	Lag      string `json:"lag"`
	Note     string `json:"note"`
	// Gauges are the node's connections and disks.
	Gauges []OverviewGauge `json:"gauges,omitempty"`
}

// OverviewGauge is the use of a limited resource.
type OverviewGauge struct {
	Name string `json:"name"`
	Text string `json:"text"`
	// Used is the fraction that is in use, and High the fraction above which that needs attention.
	Used float64 `json:"used"`
	High float64 `json:"high"`
}

// OverviewLine is a labelled line of text. A line without a name continues the previous one.
type OverviewLine struct {
	Name string `json:"name"`
	Text string `json:"text"`
}

// Action is an action that an operator can preview before confirming it.
type Action string

// The values of Action.
const (
	ActionSwitchover Action = "switchover"
	ActionRestart    Action = "restart"
	ActionPause      Action = "pause"
	ActionResume     Action = "resume"
	ActionBackup     Action = "backup"
)

// PreviewResponse is the preview that ramctrl shows before an action. The text may contain ANSI color escape sequences.
type PreviewResponse struct {
	// Text is preformatted.
	Text string `json:"text"`
	// Prompt is the confirmation prompt; empty if the action would be rejected.
	Prompt string `json:"prompt"`
	// Term is the term of the primary that a switchover would replace. Send it with the request.
	Term uint64 `json:"term,omitempty"`
}

func overview(s PageService, r *http.Request) (Overview, error) {
	zone, err := zoneIn(r)
	if err != nil {
		return Overview{}, err
	}
	return s.Overview(r.Context(), zone)
}

// zoneIn parses the client's time zone, given in minutes east of UTC.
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

func preview(s PageService, r *http.Request) (PreviewResponse, error) {
	return s.Preview(r.Context(), Action(r.PathValue("action")), r.URL.Query().Get("node"))
}
