package faults

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/reconcile/state"
)

// consumerSlot is the name of the consumer's logical slot.
const consumerSlot = "consumer"

// consumer receives the inserts into the table ledger from a logical slot. Like Debezium and a subscription, it stores
// its position together with the rows, and resumes there after any error.
//
// See https://www.postgresql.org/docs/current/protocol-replication.html.
type consumer struct {
	stop func() // nil unless it runs

	mu       sync.Mutex
	rows     map[int64]bool
	position pg.LSN
	// rejection is the error with which a primary has rejected the slot in the latest attempt, or nil.
	rejection error
}

// startConsumer starts the consumer, unless there is none or it is running.
func (s *soak) startConsumer() {
	c := s.consumer
	if c == nil || c.stop != nil {
		return
	}
	config := s.Superuser()
	config.RuntimeParams["replication"] = "database"
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		for hosts := splitByHost(config); clock.Sleep(ctx, 300*time.Millisecond); {
			if !c.stream(ctx, hosts[0]) {
				hosts = append(hosts[1:], hosts[0])
			}
		}
	})
	c.stop = func() { cancel(); running.Wait() }
	s.T().Cleanup(c.stop)
}

func (s *soak) stopConsumer() {
	if c := s.consumer; c != nil && c.stop != nil {
		c.stop()
		c.stop = nil
	}
}

// resetConsumer follows "When a slot is lost" in examples/guides/slots.md: it resets the slot, creates it unless it is
// declared, and copies the table. It returns when the standbys have their copies of the slot.
func (s *soak) resetConsumer() {
	s.stopWriting()
	s.stopConsumer()
	s.await("the slot is not lost", func() error {
		if r := s.Health(); strings.Contains(r.Stdout, "replication reset "+consumerSlot) {
			return errors.Join(errors.New(r.Stdout), s.run("replication", "reset", consumerSlot))
		}
		return nil
	})
	s.AwaitReports()
	failover := ""
	if s.layout.version >= 17 {
		failover = ", failover => true"
	}
	if !s.layout.has("slot") {
		s.query(fmt.Sprintf("SELECT pg_create_logical_replication_slot('%s', 'test_decoding'%s) "+
			"WHERE NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = '%[1]s')", consumerSlot, failover))
		s.AwaitReports()
	}
	s.consumer = &consumer{rows: map[int64]bool{}}
	for _, n := range s.numbers(s.Primary(), "ledger") {
		s.consumer.rows[n] = true
	}
	s.startConsumer()
}

// stream receives changes from one host until an error. It reports whether that host was a primary.
func (c *consumer) stream(ctx context.Context, host *pgconn.Config) bool {
	attempt, cancel := context.WithTimeout(ctx, 3*time.Second)
	conn, err := pgconn.ConnectConfig(attempt, host)
	cancel()
	if err != nil {
		return false
	}
	defer closeNow(conn)
	start := fmt.Sprintf("START_REPLICATION SLOT %s LOGICAL %s (\"skip-empty-xacts\" '1')", consumerSlot, c.position)
	conn.Frontend().Send(&pgproto3.Query{String: start})
	var transaction []int64
	for conn.Frontend().Flush() == nil {
		attempt, cancel := context.WithTimeout(ctx, 15*time.Second) // the server sends a keepalive every 5 s
		message, err := conn.ReceiveMessage(attempt)
		cancel()
		if err != nil {
			break
		}
		c.mu.Lock()
		switch m := message.(type) {
		case *pgproto3.CopyBothResponse:
			c.rejection = nil
		case *pgproto3.CopyData:
			transaction = c.receive(conn, m.Data, transaction)
		case *pgproto3.ErrorResponse:
			if err = pgconn.ErrorResponseToPgError(m); m.Code != "55006" { // the slot's previous session has not ended yet
				c.rejection = err
			}
		}
		c.mu.Unlock()
		if err != nil {
			break
		}
	}
	return true
}

// receive handles one message of the stream, and queues the response. It returns the rows of the open transaction.
func (c *consumer) receive(conn *pgconn.PgConn, data []byte, transaction []int64) []int64 {
	position := pg.LSN(binary.BigEndian.Uint64(data[1:]))
	if data[0] == 'w' {
		text := string(data[25:])
		if digits, ok := strings.CutPrefix(text, "table public.ledger: INSERT: number[bigint]:"); ok {
			n, _ := strconv.ParseInt(digits, 10, 64)
			return append(transaction, n)
		}
		if !strings.HasPrefix(text, "COMMIT") {
			return transaction
		}
		for _, n := range transaction {
			c.rows[n] = true
		}
		transaction = nil
	}
	if len(transaction) == 0 {
		c.position = max(c.position, position)
	}
	update := []byte{'r'}
	for _, field := range []pg.LSN{c.position, c.position, c.position, 0} { // written, flushed, applied, and the time
		update = binary.BigEndian.AppendUint64(update, uint64(field))
	}
	conn.Frontend().Send(&pgproto3.CopyData{Data: append(update, 0)})
	return transaction
}

// state returns the consumer's rows in order, its position, and its lasting error.
func (c *consumer) state() (rows []int64, position pg.LSN, rejection error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Sorted(maps.Keys(c.rows)), c.position, c.rejection
}

// checkConsumer checks that the consumer has exactly the primary's rows, or else gets an error that ramctrl health
// reports. It resets the consumer unless it has the rows.
func (s *soak) checkConsumer() error {
	want := s.numbers(s.Primary(), "ledger")
	end, err := pg.ParseLSN(s.query("SELECT pg_current_wal_flush_lsn()"))
	s.must(err)
	s.forgetUnacknowledged(want)
	var rejection error
	rejections, invalidated := 0, s.awaitSlotWithinLimit()
	err = retry(checkRetryTimeout, func() error {
		var got []int64
		var position pg.LSN
		if got, position, rejection = s.consumer.state(); slices.Equal(got, want) && !invalidated {
			rejection = nil
			return nil
		}
		if rejection != nil {
			rejections++
		}
		caughtUp := rejection == nil && position >= end && !invalidated
		if rejections > 5 || caughtUp {
			return nil
		}
		return fmt.Errorf("the consumer stays at %s, and the primary is at %s", position, end)
	})
	got, _, _ := s.consumer.state()
	switch {
	case err == nil && slices.Equal(got, want) && !invalidated:
		return nil
	case rejection != nil:
		s.logf("  the consumer has an error: %v", rejection)
		if err = rejection; s.mayLoseSlot() {
			err = nil
		}
		s.report("health", s.awaitUnhealthy(consumerSlot, fmt.Errorf("the consumer's slot is unusable: %w", rejection)))
	default:
		missed, extra := without(want, got), without(got, want)
		err = errors.Join(err, fmt.Errorf("without an error, the consumer has missed %d rows %v, and has %d that the "+
			"cluster lacks %v", len(missed), missed[:min(5, len(missed))], len(extra), extra[:min(5, len(extra))]))
	}
	s.resetConsumer()
	s.markLogs()
	return err
}

// awaitSlotWithinLimit waits until the consumer's slot is far enough from max_slot_wal_keep_size for the WAL of the
// remaining checks, or has exceeded it. It reports whether PostgreSQL has invalidated the slot, which can also happen
// after the consumer has received every row.
func (s *soak) awaitSlotWithinLimit() (invalidated bool) {
	if !s.layout.has("limits") {
		return false
	}
	const query = `SELECT coalesce((SELECT CASE WHEN wal_status = 'lost' THEN 'lost' WHEN safe_wal_size <= 32 << 20 THEN 'near' END
		FROM pg_replication_slots WHERE slot_name = '` + consumerSlot + `'), '')`
	_ = s.afterCheckpoints("consumer", func() error { // the check slots reports a slot that does not advance
		status := s.query(query)
		if invalidated = status == "lost"; status == "near" {
			return errors.New("the slot is near its limit")
		}
		return nil
	})
	return invalidated
}

// forgetUnacknowledged removes the rows from the consumer that the cluster lacks and that no client saw committed, if an
// event has warned of them. Only before PostgreSQL 17 can a consumer receive such rows; see "Commits that a failover
// loses" in examples/guides/slots.md.
func (s *soak) forgetUnacknowledged(present []int64) {
	warns := func(e state.Event) bool {
		return strings.Contains(e.Message+e.Reason, "slot "+consumerSlot+" may have sent unacknowledged commits")
	}
	if s.layout.version >= 17 || !slices.ContainsFunc(s.Since(s.round.lastEvent), warns) {
		return
	}
	s.consumer.mu.Lock()
	defer s.consumer.mu.Unlock()
	for _, w := range s.history.writes {
		if _, found := slices.BinarySearch(present, w.Number); !found && w.Outcome == Maybe && !s.round.discarded {
			delete(s.consumer.rows, w.Number)
		}
	}
}

// without returns the numbers that are not in the sorted list others.
func without(numbers, others []int64) []int64 {
	return slices.DeleteFunc(slices.Clone(numbers), func(n int64) bool {
		_, found := slices.BinarySearch(others, n)
		return found
	})
}
