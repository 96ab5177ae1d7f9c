package pooling

import (
	"fmt"
	"strings"
	"time"

	"github.com/ramhq/ram/spec"
)

// OpenTransaction is a transaction that did not finish in time for a planned change of the primary.
type OpenTransaction struct {
	// Pooler is the node whose pooler the client uses. The other fields are empty if that pooler has no details.
	Pooler   string `json:"pooler,omitempty"`
	Client   string `json:"client,omitempty"` // its address
	User     string `json:"user,omitempty"`
	Database string `json:"database,omitempty"`
	// PID is the process ID of the session at the primary, and Since when the transaction began; zero if that is not known.
	PID   int       `json:"pid,omitempty"`
	Since time.Time `json:"since,omitzero"`
}

// maxNamed limits the transactions that a message lists.
const maxNamed = 3

// AbortReason returns why open transactions abort a planned change of the primary. It is empty if there are none, or if
// the change may terminate them.
func AbortReason(p spec.Pooler, primary string, open []OpenTransaction) string {
	if p.HoldTimeoutAction != spec.HoldFail || len(open) == 0 {
		return ""
	}
	named := make([]string, 0, maxNamed)
	for _, t := range open[:min(len(open), maxNamed)] {
		named = append(named, t.describe(primary))
	}
	reason := fmt.Sprintf("client transactions did not finish within hold_timeout (%s): %s", p.HoldTimeout, strings.Join(named, "; "))
	if more := len(open) - maxNamed; more > 0 {
		reason += fmt.Sprintf("; and %d more", more)
	}
	return reason + "; let them finish, or terminate them with pg_terminate_backend(pid)"
}

func (t OpenTransaction) describe(primary string) string {
	if t.PID == 0 {
		return "at the pooler of node " + t.Pooler
	}
	text := fmt.Sprintf("user %s in database %s on node %s (pid %d)", t.User, t.Database, primary, t.PID)
	if !t.Since.IsZero() {
		text += " since " + t.Since.UTC().Format(time.RFC3339)
	}
	if t.Client != "" {
		text += ", from " + t.Client
	}
	return text + " through the pooler of node " + t.Pooler
}
