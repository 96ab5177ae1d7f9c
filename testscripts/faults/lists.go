package faults

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

// Append is a transaction that appends an element to a list, and reads the list back. Each element is appended only once,
// so a list shows the order of its transactions; see Kingsbury and Alvaro, "Elle", VLDB 2020.
type Append struct {
	Key, Element int64
	Outcome      Outcome
	// Read is the list after the append; nil unless Outcome is Acknowledged.
	Read []int64
}

// CheckLists compares the appends with the final lists, by key. The error lists the elements that are lost, duplicated,
// aborted or unknown, and the reads whose order differs from the final one.
func CheckLists(appends []Append, final map[int64][]int64) error {
	byElement := map[int64]Append{}
	for _, a := range appends {
		byElement[a.Element] = a
	}
	problems := map[string]bool{} // many reads show the same problem
	report := func(key int64, format string, args ...any) {
		problems[fmt.Sprintf("list %d: ", key)+fmt.Sprintf(format, args...)] = true
	}
	checkElements := func(key int64, list []int64) {
		for i, element := range list {
			switch a, known := byElement[element]; {
			case !known || a.Key != key:
				report(key, "element %d was never appended", element)
			case a.Outcome == Rejected:
				report(key, "element %d is visible, but was aborted", element)
			case slices.Index(list, element) < i:
				report(key, "element %d is duplicated", element)
			}
		}
	}
	for key, list := range final {
		checkElements(key, list)
	}
	for _, a := range appends {
		if a.Outcome != Acknowledged {
			continue
		}
		checkElements(a.Key, a.Read)
		// A commit also makes the elements durable that it has read, even if their own clients got no response.
		list := final[a.Key]
		intact := true
		for _, element := range append(slices.Clip(a.Read), a.Element) {
			if !slices.Contains(list, element) {
				report(a.Key, "element %d is lost", element)
				intact = false
			}
		}
		if upToOwn := list[:slices.Index(list, a.Element)+1]; intact && !slices.Equal(a.Read, upToOwn) {
			report(a.Key, "elements are reordered: the append of %d read %v, but the list begins with %v", a.Element, a.Read, upToOwn)
		}
	}
	return summarizeErrors("lists", slices.Collect(maps.Keys(problems)))
}

// Lists is a workload of clients that append to the same few lists, until Stop is called.
type Lists struct {
	table   string
	clients []*listClient
	// elements is the latest element that a client has used.
	elements atomic.Int64
}

type listClient struct {
	session
	appends []Append // owned by the client's goroutine until it exits
}

// StartLists creates a table and starts the clients on the client host.
func (c *Cluster) StartLists() *Lists {
	c.T().Helper()
	l := &Lists{table: c.newTable("lists")}
	c.ExecPrimary("ALTER TABLE " + l.table + " ADD elements bigint[]")
	// A commit that waits for standbys keeps its session, so more clients or shorter timeouts would use up all sessions.
	pace := Pace{Every: 50 * time.Millisecond, Timeout: 5 * time.Second}
	for range 2 {
		client := &listClient{}
		client.start(c, pace, l.table, c.Superuser(), func(ctx context.Context) {
			client.each(ctx, func(conn *pgconn.PgConn) bool { return client.append(conn, l.elements.Add(1)) })
		})
		l.clients = append(l.clients, client)
	}
	return l
}

const (
	// openLists lists are appended to in turn. They are replaced after elementsPerList each, to keep the reads short.
	openLists       = 3
	elementsPerList = 32
	// abortEvery is the distance between the elements whose transaction fails after its append.
	abortEvery = 10
)

const appendElement = `INSERT INTO %s AS l VALUES (%d, ARRAY[%d])
	ON CONFLICT (number) DO UPDATE SET elements = l.elements || excluded.elements RETURNING to_json(elements)`

func (l *listClient) append(conn *pgconn.PgConn, element int64) (reusable bool) {
	a := Append{Key: element/(openLists*elementsPerList)*openLists + element%openLists, Element: element}
	sql := fmt.Sprintf(appendElement, l.table, a.Key, element)
	aborts := element%abortEvery == 0
	if aborts {
		sql += "; SELECT 1/0"
	}
	done := l.do(conn, sql)
	switch {
	case done.rejected, aborts:
		a.Outcome = Rejected
	case done.reason == "":
		a.Outcome = Acknowledged
		_ = json.Unmarshal([]byte(done.value), &a.Read) // CheckLists reports a missing read
	}
	l.appends = append(l.appends, a)
	// After the intended error, the session is as good as before.
	return done.reusable || aborts && done.rejected
}

// Stop stops the clients and returns their appends. It is idempotent.
func (l *Lists) Stop() (appends []Append) {
	for _, client := range l.clients {
		client.end()
		appends = append(appends, client.appends...)
	}
	return appends
}

// checkLists stops the clients, checks their appends against the lists of the primary, and drops the table. The cluster
// must have converged.
func (s *soak) checkLists(l *Lists) error {
	appends := l.Stop()
	var final map[int64][]int64
	s.must(json.Unmarshal([]byte(s.query("SELECT coalesce(json_object_agg(number, elements), '{}') FROM "+l.table)), &final))
	s.query("DROP TABLE IF EXISTS " + l.table)
	s.logf("  %d appends to %d lists", len(appends), len(final))
	if len(final) == 0 {
		return errors.New("no append was committed")
	}
	return CheckLists(appends, final)
}
