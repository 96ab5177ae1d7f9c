package state

import (
	"fmt"
	"time"

	"github.com/ramhq/ram/pg"
)

// Stall describes a restore, verification or extraction that has made no progress for an unusually long time.
type Stall struct {
	// For is the time since the last progress.
	For time.Duration `json:"for_ns"`
	// Phase names the activity that has stalled.
	Phase string `json:"phase"`
	// LSN is the position that recovery has reached; zero in other phases, and until replay has begun.
	LSN pg.LSN `json:"lsn,omitempty"`
}

// String returns a text such as "no progress for 45s at LSN 0/3000000".
func (s Stall) String() string {
	text := fmt.Sprintf("no progress for %s", s.For.Round(time.Second))
	if s.LSN != 0 {
		text += " at LSN " + s.LSN.String()
	}
	return text
}
