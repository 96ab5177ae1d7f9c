package specimport

import (
	"context"
	"regexp"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg/hba"
	"github.com/ramhq/ram/pg/instance/session"
)

// hbaLine is a line of pg_hba.conf or pg_ident.conf. In a line of pg_hba.conf, @file references are expanded.
type hbaLine struct {
	text   string
	source string
	// unreadable is the reason why PostgreSQL could not parse the line, if any.
	unreadable string
}

const readFileQuery = "SELECT coalesce(pg_read_file($1, 0, 10000000, true), '')"

// readHBA reads the rules of pg_hba.conf, in the order in which the server matches them, and the lines of
// pg_ident.conf. The options of each rule are taken from the text of its file.
func (s *server) readHBA(ctx context.Context, conn *pgx.Conn) error {
	rules, err := session.HBARules(ctx, conn, s.major)
	if err != nil {
		return err
	}
	files := map[string][]string{}
	for _, r := range rules {
		if files[r.File] == nil {
			var text string
			if err := conn.QueryRow(ctx, readFileQuery, r.File).Scan(&text); err != nil {
				return err
			}
			files[r.File] = strings.Split(text, "\n")
		}
		line := hbaLine{source: fileLine(r.File, r.Line)}
		if r.Error != "" {
			line.text, line.unreadable = unreadableRule(files[r.File], r.Line, r.Error)
		} else {
			line.text = strings.Join(append([]string{r.Text}, hbaOptions(files[r.File], r.Line, r.Method)...), " ")
		}
		s.hba = append(s.hba, line)
	}
	var ident string
	err = conn.QueryRow(ctx, readFileQuery, s.text("ident_file")).Scan(&ident)
	s.ident = linesOf(ident, s.text("ident_file"))
	return err
}

// hbaWords matches a token, including its quotes, or a comment. A comma directly after a token joins that token to the
// next one.
//
// See https://www.postgresql.org/docs/current/auth-pg-hba-conf.html.
var hbaWords = regexp.MustCompile(`((?:"[^"]*"|[^\s,"#])+)(,?)|#.*`)

// ruleAt returns the rule that starts at a line, following backslash continuations.
func ruleAt(lines []string, number int) (text string) {
	for more := true; more && number <= len(lines); number++ {
		text, more = strings.CutSuffix(text+strings.TrimRight(lines[number-1], "\r"), `\`)
	}
	return text
}

// mayBeSecret matches the first token of a rule that may contain or precede a secret.
var mayBeSecret = regexp.MustCompile(`(?i)\S*(?:=|passw|secret)`)

// unreadableRule describes a rule that PostgreSQL cannot parse. It returns the text of the rule and the reason for
// omitting it. The text is truncated before the options, which may contain secrets.
func unreadableRule(lines []string, number int, problem string) (text, reason string) {
	const unreadable = "PostgreSQL cannot parse this line, and keeps using its previous rules"
	text = strings.Join(strings.Fields(ruleAt(lines, number)), " ")
	if at := mayBeSecret.FindStringIndex(text); at != nil {
		return text[:at[0]] + "...", unreadable // PostgreSQL's error may quote an option's value
	}
	return text, unreadable + ": " + problem
}

// hbaOptions returns the options of the rule that starts at a line. These are the words after the method, exactly as
// they are written in the file.
func hbaOptions(lines []string, number int, method string) (options []string) {
	const earliest = 3 // after type, databases and users
	field := 0
	found := false
	joined := false
	for _, word := range hbaWords.FindAllStringSubmatch(ruleAt(lines, number), -1) {
		// The rest of the line is a comment.
		if word[1] == "" {
			break
		}
		switch {
		case found:
			options = append(options, word[1])
		case field >= earliest && !joined && isMethod(strings.Trim(word[1], `"`), method):
			found = true
		}
		if joined = word[2] != ""; !joined {
			field++
		}
	}
	return options
}

// isMethod reports whether word names method. PostgreSQL treats ident as peer for local connections.
func isMethod(word, method string) bool {
	if word == "ident" && method == "peer" {
		return true
	}
	return word == method
}

// linesOf returns the lines of a file that are neither empty nor comments.
func linesOf(text, file string) (lines []hbaLine) {
	for i, line := range strings.Split(text, "\n") {
		if line = strings.Join(strings.Fields(hba.WithoutComment(line)), " "); line != "" {
			lines = append(lines, hbaLine{text: line, source: fileLine(file, i+1)})
		}
	}
	return lines
}
