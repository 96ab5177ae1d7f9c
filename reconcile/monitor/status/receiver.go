package status

import (
	"time"

	"github.com/ramhq/ram/reconcile/monitor/health"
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

// AddReceivers sets Notify, and adds a condition for each receiver whose deliveries fail.
func (s *Status) AddReceivers(receivers []ReceiverStatus) {
	s.Notify = receivers
	for _, r := range receivers {
		if r.Failure != "" {
			s.addConditions(health.List{health.OfReceiver(r.Name, r.Waiting, r.FailingSince, r.Failure)})
		}
	}
}
