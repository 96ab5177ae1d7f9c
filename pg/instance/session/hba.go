package session

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"regexp"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
)

// HBARule is a rule of pg_hba.conf as parsed by the server, with included name lists expanded.
//
// See https://www.postgresql.org/docs/current/view-pg-hba-file-rules.html.
type HBARule struct {
	Text   string // in pg_hba.conf syntax, up to and including Method
	Method string
	// File and Line locate the rule, so that its options can be read from the file. The server reports options in a
	// form that is not valid input: some are missing, and include_realm=true would be parsed as include_realm=0.
	File string
	Line int
	// Error is set if the server cannot parse the line; Text and Method are then empty. The server keeps using the
	// rules that it loaded previously.
	Error string
}

// Since version 16, lines may come from several files.
const (
	hbaQuery = `
SELECT line_number, coalesce(type, ''), database, user_name, coalesce(address, ''), coalesce(netmask, ''), coalesce(auth_method, ''), FILE,
  CASE WHEN type IS NULL THEN coalesce(error, 'it is not valid') ELSE '' END
FROM pg_hba_file_rules ORDER BY `
	includesSince = 16
)

// HBARules returns the rules in the order in which the server evaluates them. PostgreSQL has expanded included files
// and removed all quotes. HBARules returns an error if the query fails.
func HBARules(ctx context.Context, conn *pgx.Conn, major int) (rules []HBARule, err error) {
	query := strings.Replace(hbaQuery, "FILE", "current_setting('hba_file')", 1) + "line_number"
	if major >= includesSince {
		query = strings.Replace(hbaQuery, "FILE", "file_name", 1) + "rule_number"
	}
	rows, _ := conn.Query(ctx, query)
	if rules, err = pgx.CollectRows(rows, scanHBARule); err != nil {
		return nil, fmt.Errorf("read pg_hba.conf of the running PostgreSQL: %w", err)
	}
	return rules, nil
}

func scanHBARule(row pgx.CollectableRow) (r HBARule, err error) {
	var kind, address, mask string
	var databases, users []string
	err = row.Scan(&r.Line, &kind, &databases, &users, &address, &mask, &r.Method, &r.File, &r.Error)
	if err != nil || r.Error != "" {
		return r, err
	}
	words := []string{kind, hbaList(databases), hbaList(users)}
	if address != "" {
		words = append(words, hbaAddress(address, mask))
	}
	r.Text = strings.Join(append(words, r.Method), " ")
	return r, nil
}

func hbaList(names []string) string {
	quoted := make([]string, len(names))
	for i, name := range names {
		quoted[i] = hbaWord(name)
	}
	return strings.Join(quoted, ",")
}

var plainWord = regexp.MustCompile(`^[^\s,#"@]+$`)

// hbaWord quotes a word if PostgreSQL would otherwise misinterpret it.
func hbaWord(word string) string {
	if plainWord.MatchString(word) {
		return word
	}
	return pg.QuoteListItem(word)
}

// hbaAddress returns an address in CIDR notation if the mask is contiguous, or followed by the mask otherwise.
func hbaAddress(address, mask string) string {
	if mask == "" {
		return address
	}
	parsed, _ := netip.ParseAddr(mask)
	ones, bits := net.IPMask(parsed.AsSlice()).Size()
	if bits == 0 { // the mask is invalid or not contiguous
		return address + " " + mask
	}
	return netip.PrefixFrom(netip.MustParseAddr(address), ones).String()
}
