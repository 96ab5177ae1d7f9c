package notify

import (
	"cmp"
	"encoding/json"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Body encodes the message as JSON in the given format of a notify block.
func (m Message) Body(format string) ([]byte, error) {
	switch format {
	case spec.NotifySlack:
		// Escape Slack's control characters, so that a PostgreSQL message cannot mention a whole channel.
		text := strings.NewReplacer("&", "&amp;", "<", "&lt;", ">", "&gt;").Replace(m.Text)
		return json.Marshal(map[string]string{"text": text})
	case spec.NotifyAlertmanager:
		return json.Marshal(m.alerts())
	}
	return json.Marshal(m)
}

// alert is an alert in Alertmanager's API. Without EndsAt, it resolves after Alertmanager's resolve_timeout.
type alert struct {
	Labels      map[string]string `json:"labels"`
	Annotations map[string]string `json:"annotations"`
	StartsAt    time.Time         `json:"startsAt,omitzero"`
	EndsAt      time.Time         `json:"endsAt,omitzero"`
}

// alerts returns the message as a list of alerts. Firing repeats the events of open problems, Events has the new ones,
// and Resolved those whose problems have ended. An event in several lists yields one alert. ID and Resolves are set
// only in a message that a node sends itself, about the loss or the return of a Raft leader.
func (m Message) alerts() []alert {
	label := func(name, severity string) map[string]string {
		return map[string]string{"alertname": name, "cluster": m.Cluster, "severity": severity}
	}
	alerts := []alert{}
	if m.Test {
		alerts = append(alerts, alert{Labels: label("RamdTest", "info"), Annotations: map[string]string{"summary": m.Text}})
	}
	if m.Dropped > 0 {
		alerts = append(alerts, alert{
			Labels:      label("RamdEventsLeftOut", "warning"),
			Annotations: map[string]string{"summary": m.describeDropped()},
		})
	}
	active := slices.Concat(without(m.Firing, m.Events), without(m.Events, m.Resolved))
	for i, e := range slices.Concat(active, m.Resolved) {
		from, to := e.At, time.Time{}
		if i >= len(active) {
			from, to = time.Time{}, m.ResolvedAt // e.At may be later, by the clock of an earlier leader
		}
		if m.Resolves != "" { // the labels must match those of the alert being resolved
			e.Severity = state.Failure
			from = time.Time{}
			to = e.At
		}
		severity := string(e.Severity)
		if e.Severity == state.Failure {
			severity = "critical"
		}
		a := alert{Labels: label("RamdEvent", severity), Annotations: map[string]string{"summary": e.Message}, StartsAt: from, EndsAt: to}
		// Alertmanager deduplicates alerts with identical labels.
		a.Labels["event"], a.Labels["kind"] = cmp.Or(m.Resolves, m.ID, strconv.FormatUint(e.Seq, 10)), string(e.Kind)
		// Several nodes send a message with the same ID. Without this label, they form one alert.
		if e.Node != "" && m.ID == "" {
			a.Labels["node"] = e.Node
		}
		if e.Reason != "" {
			a.Annotations["description"] = e.Reason
		}
		alerts = append(alerts, a)
	}
	return alerts
}
