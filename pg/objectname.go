package pg

import (
	"fmt"
	"regexp"
	"strings"
)

// ObjectName names a database, a schema in a database, or a table in a schema. The fields contain names as they are
// stored in the catalogs, without quotes. Table is empty for a schema. Table and Schema are empty for a database.
type ObjectName struct {
	Database string `json:"database"`
	Schema   string `json:"schema,omitempty"`
	Table    string `json:"table,omitempty"`
}

// IsDatabase reports whether n names a whole database.
func (n ObjectName) IsDatabase() bool { return n.Schema == "" }

// Innermost returns a pointer to the most specific non-empty field of n, which has the unqualified name of the object.
func (n *ObjectName) Innermost() *string {
	switch {
	case n.Table != "":
		return &n.Table
	case n.Schema != "":
		return &n.Schema
	}
	return &n.Database
}

// String returns the kind and the name, as in "table public.orders". It omits the database of a schema or table.
func (n ObjectName) String() string {
	switch {
	case n.Table != "":
		return "table " + displayIdentifier(n.Schema) + "." + displayIdentifier(n.Table)
	case n.Schema != "":
		return "schema " + displayIdentifier(n.Schema)
	}
	return "database " + displayIdentifier(n.Database)
}

var (
	plainIdentifier = regexp.MustCompile(`^[a-z_][a-z0-9_]*$`)
	// nextIdentifier matches a quoted or an unquoted identifier, and the dot after it.
	nextIdentifier = regexp.MustCompile(`^(?:"((?:[^"\x00]|"")+)"|([A-Za-z_[:^ascii:]][\w$[:^ascii:]]*))(\.|$)`)
)

// displayIdentifier quotes a name unless ParseIdentifiers would return it unchanged. Keywords are not quoted, so the
// result is not for use in SQL.
func displayIdentifier(name string) string {
	if plainIdentifier.MatchString(name) {
		return name
	}
	return QuoteListItem(name)
}

// ParseIdentifiers splits a qualified name in SQL syntax, such as public."Order lines". Unquoted ASCII letters are
// folded to lower case. It returns at least one element, or an error if text is not such a name.
//
// See https://www.postgresql.org/docs/current/sql-syntax-lexical.html#SQL-SYNTAX-IDENTIFIERS.
func ParseIdentifiers(text string) ([]string, error) {
	var names []string
	for rest := text; ; {
		match := nextIdentifier.FindStringSubmatch(rest)
		if match == nil {
			return nil, fmt.Errorf("%q is not a name in SQL syntax; put double quotes around a part with special characters", text)
		}
		names = append(names, strings.ReplaceAll(match[1], `""`, `"`)+strings.Map(foldASCII, match[2]))
		if rest = rest[len(match[0]):]; match[3] == "" {
			return names, nil
		}
	}
}

func foldASCII(r rune) rune {
	if 'A' <= r && r <= 'Z' {
		return r + 'a' - 'A'
	}
	return r
}
