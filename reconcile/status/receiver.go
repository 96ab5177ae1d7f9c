package status

import (
	"fmt"
	"time"

	"github.com/ramhq/ram/reconcile/state"
)

// Receiver is how the receiver of a notify block is.
type Receiver struct {
	// Name is that of the notify block.
	Name string `json:"name"`
	// Waiting is how many events it has yet to be told.
	Waiting int `json:"waiting"`
	// Failure is why it could not be told, and FailingSince when that began. Both are missing if it could.
	Failure      string    `json:"failure,omitempty"`
	FailingSince time.Time `json:"failing_since,omitzero"`
}

// ReceiverWarnings says which receivers are not told what happens.
func ReceiverWarnings(receivers []Receiver) (warnings []string) {
	for _, r := range receivers {
		if r.Failure != "" {
			warnings = append(warnings, fmt.Sprintf("notify %s could not deliver %s since %s: %s; test it with ramctrl notify test %s",
				r.Name, state.Count(r.Waiting, "event"), r.FailingSince.UTC().Format(time.RFC3339), r.Failure, r.Name))
		}
	}
	return warnings
}
