package hba

import (
	"regexp"
	"slices"
	"strings"
)

// Aliases maps names of databases and roles to further names, to which the same lines are to apply.
type Aliases struct {
	Databases, Roles map[string]string
}

// databaseKeywords are the items of the database field that are not names, unless they are quoted.
var databaseKeywords = []string{"all", "sameuser", "samerole", "samegroup", "replication"}

// ExtendLine returns a line of pg_hba.conf in which each name is followed by its alias. The rest of the text is
// unchanged, as is a line that cannot be parsed. Regular expressions are not evaluated.
func (a Aliases) ExtendLine(line string) string {
	return a.rewrite(line, func(name, alias string) string { return name + "," + alias })
}

// RenameLine is like ExtendLine, but replaces each name with its alias.
func (a Aliases) RenameLine(line string) string {
	return a.rewrite(line, func(_, alias string) string { return alias })
}

// rewrite replaces each item of the database and role fields that has an alias with the result of combine.
func (a Aliases) rewrite(line string, combine func(name, alias string) string) string {
	const databaseField, roleField = 1, 2
	var rewritten strings.Builder
	rest := line
	for field := 0; field <= roleField; {
		next := strings.TrimLeft(rest, " \t\r,")
		if next == "" || next[0] == '#' {
			return line
		}
		token, after, continues, err := nextToken(next)
		if err != nil {
			return line
		}
		end := len(rest) - len(after)
		if continues {
			end-- // the comma
		}
		start := len(rest) - len(next)
		rewritten.WriteString(rest[:start])
		item := rest[start:end]
		rest = rest[end:]
		alias := ""
		switch field {
		case databaseField:
			alias = a.ofDatabase(token)
		case roleField:
			alias = a.ofRole(token)
		}
		if alias != "" {
			item = combine(item, alias)
		}
		rewritten.WriteString(item)
		if !continues {
			field++
		}
	}
	return rewritten.String() + rest
}

// IdentLine returns a line of pg_ident.conf that maps the same users to the alias of the line's role. It returns an
// empty string if that role has no alias.
func (a Aliases) IdentLine(line string) string {
	fields, err := splitFields(line)
	if err != nil || len(fields) != 3 {
		return ""
	}
	alias := a.ofRole(fields[2][0])
	if alias == "" {
		return ""
	}
	return quoteHBA(fields[0][0].text) + " " + quoteHBA(fields[1][0].text) + " " + alias
}

// ofDatabase returns the item for the alias of an item of the database field, or an empty string.
func (a Aliases) ofDatabase(t hbaToken) string {
	if slices.ContainsFunc(databaseKeywords, t.isKeyword) {
		return ""
	}
	return Name(a.Databases[t.text])
}

// ofRole is like ofDatabase for the role field.
func (a Aliases) ofRole(t hbaToken) string {
	if t.isKeyword("all") {
		return ""
	}
	if !t.isGroup() {
		return Name(a.Roles[t.text])
	}
	if group := Name(a.Roles[t.text[1:]]); group != "" {
		return "+" + group
	}
	return ""
}

var plainName = regexp.MustCompile(`^\w[\w-]*$`)

// Name returns the item of a database or role field that matches only the given name, with quotes if it needs them.
// The result is empty if there is none: PostgreSQL 16 and later read any item that begins with a slash as a regular
// expression.
func Name(name string) string {
	if name == "" || name[0] == '/' {
		return ""
	}
	if plainName.MatchString(name) && !slices.Contains(databaseKeywords, name) {
		return name
	}
	return quoteHBA(name)
}
