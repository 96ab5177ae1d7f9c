package faults

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"
	"github.com/jackc/pgx/v5/pgconn"
)

// Operation is a client's read or write of a register. A read also modifies a row, so that its commit waits for
// standbys. A plain read could be stale, because a replaced primary serves reads until it shuts down.
type Operation struct {
	Client   int
	Write    bool
	Value    int64 // written or read
	From, To time.Time
	// Unknown is set for a write whose outcome is not known: it may take effect at any
	// time after From, or never.
	Unknown bool
}

// register is the model against which porcupine checks a history. Its state is the value.
var register = porcupine.Model{
	Init: func() any { return int64(0) },
	Step: func(state, input, output any) (bool, any) {
		if o := input.(Operation); o.Write {
			return true, o.Value
		}
		return output.(int64) == state.(int64), state
	},
	DescribeOperation: func(input, output any) string {
		if o := input.(Operation); o.Write {
			return fmt.Sprintf("write %d", o.Value)
		}
		return fmt.Sprintf("read %d", output)
	},
}

// checkTimeout limits porcupine's search. A timeout is an error, and means that the test must produce shorter
// histories.
const checkTimeout = 2 * time.Minute

// CheckRegister returns an error unless history is linearizable for a register with the initial value 0. Every write
// must have a distinct value.
func CheckRegister(history []Operation) error {
	bounded := boundUnknownWrites(history)
	operations := make([]porcupine.Operation, len(bounded))
	for i, o := range bounded {
		// Use relative times to preserve the monotonic clock readings.
		begun, ended := o.From.Sub(bounded[0].From), o.To.Sub(bounded[0].From)
		operations[i] = porcupine.Operation{
			ClientId: o.Client, Input: o, Output: o.Value, Call: int64(begun),
			Return: int64(ended),
		}
	}
	switch porcupine.CheckOperationsTimeout(register, operations, checkTimeout) {
	case porcupine.Ok:
		return nil
	case porcupine.Unknown:
		return fmt.Errorf("register: a history of %d operations was not decided within %s", len(operations), checkTimeout)
	default:
		return fmt.Errorf("register: a history of %d operations is not linearizable%s", len(operations),
			staleReads(operations))
	}
}

// boundUnknownWrites bounds the writes with an unknown outcome, because open-ended operations slow down the search. A
// write that was read took effect before that read ended; one that was never read is omitted.
func boundUnknownWrites(history []Operation) []Operation {
	seen := map[int64]time.Time{}
	for _, o := range history {
		if first, ok := seen[o.Value]; !o.Write && (!ok || o.To.Before(first)) {
			seen[o.Value] = o.To
		}
	}
	var bounded []Operation
	for i, o := range history {
		if o.Unknown {
			end, ok := seen[o.Value]
			if !ok {
				continue
			}
			// The writer has begun other operations meanwhile, so porcupine needs a separate client ID for this one.
			o.To, o.Client = end, -1-i
			if o.To.Before(o.From) {
				o.To = o.From // read before it was written; porcupine reports this
			}
		}
		bounded = append(bounded, o)
	}
	return bounded
}

// staleReads lists the reads of values that were overwritten before the read began, the most common violation.
func staleReads(history []porcupine.Operation) string {
	written := map[int64]porcupine.Operation{}
	for _, o := range history {
		if in := o.Input.(Operation); in.Write {
			written[in.Value] = o
		}
	}
	var stale []string
	for _, read := range history {
		in := read.Input.(Operation)
		if in.Write {
			continue
		}
		from, known := written[in.Value]
		over := slices.IndexFunc(history, func(o porcupine.Operation) bool {
			return o.Input.(Operation).Write && o.Return < read.Call &&
				(!known && in.Value == 0 || known && from.Return < o.Call)
		})
		if over >= 0 {
			stale = append(stale, fmt.Sprintf("\n  read of %d at %s, after %d was written",
				in.Value, timeOfDay(in.To), history[over].Input.(Operation).Value))
		}
	}
	if len(stale) > 10 {
		stale = stale[:10]
	}
	return fmt.Sprint(stale)
}

// RegisterClient alternately reads and writes a register, which is a single value in a one-row table, until Stop is
// called.
type RegisterClient struct {
	session
	id      int
	clients int
	history []Operation
}

// startRegister starts clients of one new register.
func (c *Cluster) startRegister(clients int) []*RegisterClient {
	c.T().Helper()
	table := c.newTable("register")
	c.ExecPrimary(fmt.Sprintf("ALTER TABLE %s ADD value bigint, ADD reads bigint; INSERT INTO %[1]s VALUES (1, 0, 0)", table))
	var all []*RegisterClient
	for id := range clients {
		r := &RegisterClient{id: id, clients: clients}
		r.start(c, Pace{Every: 25 * time.Millisecond, Timeout: time.Second}, table, c.Superuser(), r.run)
		all = append(all, r)
	}
	return all
}

// Stop stops the client and returns its history. It is idempotent.
func (r *RegisterClient) Stop() []Operation {
	r.end()
	return r.history
}

func (r *RegisterClient) run(ctx context.Context) {
	next := int64(0)
	r.each(ctx, func(conn *pgconn.PgConn) (reusable bool) {
		next++
		if next%2 == 0 {
			return r.write(conn, next*int64(r.clients)+int64(r.id))
		}
		return r.read(conn)
	})
}

func (r *RegisterClient) write(conn *pgconn.PgConn, value int64) (reusable bool) {
	a := r.do(conn, fmt.Sprintf("UPDATE %s SET value = %d", r.table, value))
	if !a.rejected {
		r.history = append(r.history, Operation{r.id, true, value, a.sent, a.ended, a.reason != ""})
	}
	return a.reusable
}

func (r *RegisterClient) read(conn *pgconn.PgConn) (reusable bool) {
	a := r.do(conn, fmt.Sprintf("UPDATE %s SET reads = reads + 1 RETURNING value", r.table))
	if a.reason == "" {
		var value int64
		_, err := fmt.Sscan(a.value, &value)
		if err != nil {
			panic(errors.Join(errors.New("faults: the register does not contain a number"), err))
		}
		r.history = append(r.history, Operation{r.id, false, value, a.sent, a.ended, false})
	}
	return a.reusable
}
