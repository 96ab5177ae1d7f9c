package status

import (
	"fmt"
	"time"

	"github.com/ramhq/ram/reconcile/state"
)

// ReceiverStatus is the delivery status of one notify block.
type ReceiverStatus struct {
	// Name is the name of the notify block.
	Name string `json:"name"`
	// Waiting is the number of undelivered events.
	Waiting int `json:"waiting"`
	// Failure is the delivery error, and FailingSince the time at which deliveries began to fail. Both are omitted if
	// delivery succeeds.
	Failure      string    `json:"failure,omitempty"`
	FailingSince time.Time `json:"failing_since,omitzero"`
}

// ReceiverWarnings returns a warning for each receiver whose deliveries fail.
func ReceiverWarnings(receivers []ReceiverStatus) (warnings []string) {
	for _, r := range receivers {
		if r.Failure != "" {
			warnings = append(warnings, fmt.Sprintf("notify %s could not deliver %s since %s: %s; test it with ramctrl notify test %s",
				r.Name, state.Count(r.Waiting, "event"), r.FailingSince.UTC().Format(time.RFC3339), r.Failure, r.Name))
		}
	}
	return warnings
}
