package console

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"
)

// statement is one parsed command.
type statement struct {
	// tag is the command tag for CommandComplete.
	tag string
	// table is the statement's result; nil if it returns no rows.
	table *table
	limit int
	json  bool
	// timeout bounds the request to the cluster.
	timeout time.Duration
	// encoding is the new client_encoding; empty if unchanged.
	encoding string
	// transaction is the resulting transaction status, as in ReadyForQuery; zero if unchanged.
	transaction byte
}

// sqlError is an error with a SQLSTATE code.
type sqlError struct{ code, message, hint string }

func (e *sqlError) Error() string { return e.message }

func (e *sqlError) response() *pgproto3.ErrorResponse {
	return &pgproto3.ErrorResponse{Severity: "ERROR", SeverityUnlocalized: "ERROR", Code: e.code, Message: e.message, Hint: e.hint}
}

const (
	syntaxError   = "42601"
	notSupported  = "0A000"
	invalidValue  = "22023"
	noSuchObject  = "42704"
	protocolError = "08P01"

	helpHint = "HELP lists the commands."
)

// tokens matches one token: a comment, white space, a quoted string, a word or number, or any other character.
var tokens = regexp.MustCompile(`(?s)--[^\n]*|/\*.*?\*/|\s+|'(?:[^']|'')*'|"(?:[^"]|"")*"|[A-Za-z_0-9.]+|.`)

// parse parses statements separated by semicolons.
func parse(text string) (statements []statement, err error) {
	var words []string
	for _, token := range append(tokens.FindAllString(text, -1), ";") {
		switch {
		case strings.TrimSpace(token) == "", strings.HasPrefix(token, "--"), strings.HasPrefix(token, "/*"):
		case token != ";":
			words = append(words, token)
		case len(words) > 0:
			s, err := parseStatement(words)
			if err != nil {
				return nil, err
			}
			statements, words = append(statements, s), nil
		}
	}
	return statements, nil
}

// parseStatement parses one statement of at least one word.
func parseStatement(words []string) (statement, error) {
	switch verb := strings.ToUpper(words[0]); verb {
	case "HELP":
		return parseShow(verb, words)
	case "SHOW":
		if len(words) == 1 {
			return parseShow("HELP", words)
		}
		return parseShow(strings.ToUpper(words[1]), words[1:])
	case "ADD", "REMOVE":
		return parseChange(words)
	case "SET":
		return parseSet(words[1:])
	case "BEGIN", "START":
		return statement{tag: "BEGIN", transaction: inTransaction}, nil
	case "COMMIT", "END":
		return statement{tag: "COMMIT", transaction: idle}, nil
	case "ROLLBACK", "ABORT":
		return statement{tag: "ROLLBACK", transaction: idle}, nil
	case "RESET", "DISCARD": // poolers send them between clients
		return statement{tag: verb}, nil
	default:
		return statement{}, &sqlError{syntaxError, fmt.Sprintf("ramd's console does not support %s", shorten(verb)), helpHint}
	}
}

// parseShow parses the name of a table and its options. words begins with the name. Each option, AS JSON or LIMIT n,
// has two words.
func parseShow(name string, words []string) (statement, error) {
	i := slices.IndexFunc(tables, func(t table) bool { return t.name == name })
	if i < 0 && name != "HELP" {
		return statement{}, &sqlError{noSuchObject, "there is no SHOW " + shorten(name), helpHint}
	}
	s := statement{tag: "SHOW", table: &help, timeout: statementTimeout}
	if i >= 0 {
		s.table = &tables[i]
	}
	s.limit = s.table.limit
	for rest := words[1:]; len(rest) > 0; rest = rest[2:] {
		option := strings.ToUpper(strings.Join(rest[:min(2, len(rest))], " "))
		limit, isLimit := strings.CutPrefix(option, "LIMIT ")
		n, err := strconv.Atoi(limit)
		validLimit := err == nil && n > 0 && n <= maxLimit
		switch {
		case option == "AS JSON":
			s.json = true
		case isLimit && s.table.limit > 0 && validLimit:
			s.limit = n
		case isLimit && s.table.limit > 0:
			return s, &sqlError{invalidValue, fmt.Sprintf("LIMIT must be a number from 1 to %d", maxLimit), ""}
		default:
			return s, &sqlError{syntaxError, fmt.Sprintf("SHOW %s does not support %s", s.table.name, shorten(option)), helpHint}
		}
	}
	return s, nil
}

var encodingName = regexp.MustCompile(`^[A-Za-z0-9_-]{1,32}$`)

// parseSet accepts the SET commands that drivers send when they connect. Only client_encoding has an effect.
func parseSet(words []string) (statement, error) {
	s := statement{tag: "SET"}
	if len(words) > 0 && slices.Contains([]string{"SESSION", "LOCAL"}, strings.ToUpper(words[0])) {
		words = words[1:]
	}
	if len(words) < 3 || words[1] != "=" && !strings.EqualFold(words[1], "TO") {
		return s, &sqlError{syntaxError, "SET needs a name and a value", "SET name = value"}
	}
	if strings.EqualFold(words[0], "client_encoding") {
		s.encoding = strings.Trim(words[2], `'"`)
		if !encodingName.MatchString(s.encoding) {
			return s, &sqlError{invalidValue, "invalid value for client_encoding", ""}
		}
	}
	return s, nil
}

// shorten truncates and sanitizes client input for use in a message.
func shorten(text string) string {
	const most = 40
	if runes := []rune(strings.ToValidUTF8(text, "?")); len(runes) > most {
		return string(runes[:most]) + "..."
	}
	return strings.ToValidUTF8(text, "?")
}
