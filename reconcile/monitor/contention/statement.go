package contention

import (
	"regexp"
	"strings"
)

// maxExaminedBytes limits the part of a statement that WithoutLiterals parses.
const maxExaminedBytes = 4096

// PostgreSQL treats every character outside ASCII as a letter.
//
// See https://www.postgresql.org/docs/current/sql-syntax-lexical.html.
var (
	identifier = regexp.MustCompile(`^(?:[A-Za-z_[:^ascii:]][\w$[:^ascii:]]*|"[^"]*")`)
	// The end of a string with a backslash before a quote depends on the session's settings, so it does not match.
	constant    = regexp.MustCompile(`^(?:[$.]?\d[\d._]*(?:[eE][-+]?\d+|[xXoObB][[:xdigit:]_]+)?|(?:'(?:[^']*[^'\\])?')+)`)
	dollarQuote = regexp.MustCompile(`^\$[\w[:^ascii:]]*\$`)
	lineComment = regexp.MustCompile(`^--[^\n\r]*`)

	// Constants that differ only in their sign or their number belong to the same statement.
	constantList = regexp.MustCompile(`-?\?(?: ?, ?-?\?)*`)
	// The value of a parameter needs no quotes. These are all the statements that can set one.
	assignment = regexp.MustCompile(`(?i)((?:^|; ?)(?:SET|ALTER (?:ROLE|USER|DATABASE|SYSTEM)|` +
		`(?:ALTER|CREATE|CREATE OR REPLACE) (?:FUNCTION|PROCEDURE|ROUTINE)\b(?:"[^"]*"|[^;"])*?\bSET))\b(?:"[^"]*"|[^;])*`)
	// Control characters could manipulate a terminal.
	blanks = regexp.MustCompile(`[\s\pC]+`)
)

// WithoutLiterals returns a statement as one line of about limit characters at most, without comments, and with "?" for
// its constants. It omits everything from a token whose end is uncertain, as in a statement that pg_stat_activity has
// truncated.
//
// The texts of pg_stat_statements cannot replace this: they exist only for statements that have ended, and keep comments
// and some constants.
func WithoutLiterals(statement string, limit int) string {
	statement = statement[:min(len(statement), maxExaminedBytes)]
	var out strings.Builder
	for rest := strings.ToValidUTF8(statement, "_"); rest != ""; {
		shown, length := nextToken(rest)
		out.WriteString(shown)
		rest = rest[length:]
	}
	text := strings.TrimSpace(blanks.ReplaceAllString(out.String(), " "))
	text = assignment.ReplaceAllString(constantList.ReplaceAllString(text, "?"), "$1 ?")
	characters := []rune(strings.TrimSuffix(text, ";"))
	if len(characters) <= limit {
		return string(characters)
	}
	// A long list of columns must not displace the table and the conditions.
	half := limit / 2
	return string(characters[:half]) + " ... " + string(characters[len(characters)-half:])
}

// nextToken returns the replacement for the first token of a non-empty text, and the token's length in bytes.
func nextToken(text string) (shown string, length int) {
	if name := identifier.FindString(text); name != "" {
		return name, len(name)
	}
	if value := constant.FindString(text); value != "" {
		return "?", len(value)
	}
	if quote := dollarQuote.FindString(text); quote != "" {
		_, rest, _ := strings.Cut(text[len(quote):], quote)
		return "?", len(text) - len(rest)
	}
	switch {
	case strings.HasPrefix(text, "--"):
		return " ", len(lineComment.FindString(text))
	case strings.HasPrefix(text, "/*"):
		return " ", blockCommentLength(text)
	case text[0] == '\'', text[0] == '"':
		return "...", len(text)
	}
	return text[:1], 1
}

// blockCommentLength returns the length of the comment with which text begins. Such comments nest.
func blockCommentLength(text string) int {
	depth := 0
	for i := 0; i+1 < len(text); i++ {
		switch text[i : i+2] {
		case "/*":
			depth++
			i++
		case "*/":
			depth--
			i++
		}
		if depth == 0 {
			return i + 1
		}
	}
	return len(text)
}
