package endpoint

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/instance/session"
	"github.com/ramhq/ram/reconcile/routing/endpoint"
)

// Compare performs a comparison as one of its observers. It returns an error only if ctx is done, because the checks
// have then not had their time.
func (n *Node) Compare(ctx context.Context, c endpoint.Comparison) (endpoint.Finding, error) {
	finding := compare(ctx, c, func(ctx context.Context, node string) error { return n.checkPooler(ctx, node, c.Timeline) })
	return finding, ctx.Err()
}

// poolerCheck returns an error unless a new client can use the pooler of a node. It is called concurrently.
type poolerCheck func(ctx context.Context, node string) error

// compare implements Compare.
func compare(ctx context.Context, c endpoint.Comparison, check poolerCheck) (finding endpoint.Finding) {
	screening, cancel := context.WithTimeout(ctx, c.ScreeningTimeout())
	defer cancel()
	if !isFault(check(screening, c.Holder)) {
		return endpoint.Finding{}
	}

	forCandidates, cancel := context.WithTimeout(ctx, c.CandidateTimeout())
	defer cancel()
	errs := make([]error, len(c.Candidates))
	var checks sync.WaitGroup
	for i, candidate := range c.Candidates {
		checks.Go(func() { errs[i] = check(forCandidates, candidate) })
	}
	holderErr := awaitHolder(ctx, c, check)
	checks.Wait()
	if holderErr == nil {
		return endpoint.Finding{}
	}
	finding.HolderError = strings.Join(strings.Fields(holderErr.Error()), " ")
	for i, candidate := range c.Candidates {
		if errs[i] == nil {
			finding.Passed = append(finding.Passed, candidate)
		}
	}
	return finding
}

// holderAttempts limits the checks of awaitHolder, because a firewall may limit the rate of new connections.
const holderAttempts = 3

// awaitHolder returns the error of the last check, unless one finds no fault within the comparison's timeout. A single
// error is not enough, because a pooler rejects clients for a moment when it changes its server.
func awaitHolder(ctx context.Context, c endpoint.Comparison, check poolerCheck) error {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	for attempt := 1; ; attempt++ {
		err := check(ctx, c.Holder)
		if !isFault(err) {
			return nil
		}
		if attempt == holderAttempts || !clock.Sleep(ctx, c.Timeout/holderAttempts) {
			return err
		}
	}
}

// isFault reports whether the result of a check counts against the holder. A pooler that has max_client_conn clients has
// no fault, because those clients would follow the endpoint. PgBouncer has one SQLSTATE for all its errors, so only the
// message shows that.
func isFault(err error) bool {
	if rejection, is := errors.AsType[*pgconn.PgError](err); is {
		return !strings.HasPrefix(rejection.Message, "no more connections allowed")
	}
	return err != nil
}

// echoLength exceeds the largest packets of a physical network, jumbo frames. It is in bytes.
const echoLength = 9000

// echoQuery returns its parameter, and the name of the current WAL segment. The name is empty on a standby.
const echoQuery = `SELECT $1::pg_catalog.text, CASE WHEN pg_catalog.pg_is_in_recovery() THEN ''
  ELSE pg_catalog.pg_walfile_name(pg_catalog.pg_current_wal_lsn()) END`

// checkPooler returns an error unless a new client of a node's pooler can exchange large packets with a primary that has
// reached the given timeline. It connects to the node's own address, because only that is the same measurement for the
// holder and for a candidate.
func (n *Node) checkPooler(ctx context.Context, node string, timeline pg.Timeline) error {
	rec := n.cfg.Record()
	if rec.Spec == nil || !rec.Spec.EndpointIsPooled() {
		return errors.New("the spec has no pooler")
	}
	target, inSpec := rec.Spec.Node(node)
	if !inSpec {
		return fmt.Errorf("the spec has no node %s", node)
	}
	conn, err := n.logIn(ctx, rec, target, func(*pgx.ConnConfig) {})
	if err != nil {
		return err
	}
	defer session.Close(conn)

	var segment string
	if err := conn.QueryRow(ctx, echoQuery, strings.Repeat(" ", echoLength)).Scan(nil, &segment); err != nil {
		return err
	}
	if segment == "" {
		return errors.New("it leads to a standby")
	}
	// The name of a segment begins with its timeline, as eight hexadecimal digits.
	if segment < fmt.Sprintf("%08X", uint32(timeline)) {
		return errors.New("it leads to a primary that has been replaced")
	}
	return nil
}
