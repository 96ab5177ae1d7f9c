package localpg

import (
	"context"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/pg/instance"
)

// loggedFaultMemory is how long an error in the server's log is reported.
const loggedFaultMemory = time.Hour

// faultCheck finds reports of damage in the server's log. Its subject is the generation of the data directory, so a fault
// survives a restart of the server, but not a clone.
type faultCheck struct {
	*local.Check[uint64, loggedFault]
}

// loggedFault is the latest fault in the server's log.
type loggedFault struct {
	message string // empty if there is none
	// at is when the fault was found, or when the log was first read.
	at time.Time
}

func newFaultCheck(log zerolog.Logger) faultCheck {
	return faultCheck{local.NewCheck(local.CheckConfig[uint64, loggedFault]{
		Name: "the log of PostgreSQL", Log: log, Interval: diagnoseInterval,
	})}
}

// update reads the new lines of the log, if that is due.
func (c faultCheck) update(ctx context.Context, inst *instance.Instance, generation uint64) {
	c.Update(ctx, generation, func(_ context.Context, _ uint64, previous loggedFault) (loggedFault, error) {
		return previous.after(inst.Monitor.NewLoggedFault(), time.Now()), nil
	})
}

// after returns the latest fault, given the one in the new lines of the log.
func (f loggedFault) after(message string, now time.Time) loggedFault {
	if f.at.IsZero() {
		return loggedFault{at: now} // the lines so far may concern an earlier data directory
	}
	if message != "" {
		return loggedFault{message, now}
	}
	if now.Sub(f.at) > loggedFaultMemory {
		return loggedFault{at: f.at}
	}
	return f
}
