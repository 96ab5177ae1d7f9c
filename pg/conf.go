package pg

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
)

// ConfEntry is a setting or an include directive in a configuration file.
type ConfEntry struct {
	Name  string // as written; names are case-insensitive
	Value string // without quotes and escapes
	Line  int    // starts at 1
}

// Include reports whether the entry is a directive that reads another file
// (include, include_if_exists) or directory (include_dir); its value is the path.
func (e ConfEntry) Include() bool {
	switch strings.ToLower(e.Name) {
	case "include", "include_if_exists", "include_dir":
		return true
	}
	return false
}

// RenderConf returns the text of a configuration file: the header as comment lines, then the settings in alphabetical
// order, with quoted values. Names and values must have passed LookupSetting and Setting.Check, because PostgreSQL
// rejects a file with NUL bytes or unknown parameters.
func RenderConf(header string, settings map[string]string) string {
	var text strings.Builder
	for line := range strings.Lines(header) {
		text.WriteString(strings.TrimRight("# "+strings.TrimRight(line, "\r\n"), " ") + "\n")
	}
	names := slices.SortedFunc(maps.Keys(settings), func(a, b string) int {
		return cmp.Or(strings.Compare(strings.ToLower(a), strings.ToLower(b)), strings.Compare(a, b))
	})
	for _, name := range names {
		fmt.Fprintf(&text, "%s = '%s'\n", name, confEscaper.Replace(settings[name]))
	}
	return text.String()
}

// confEscaper escapes a value for use in single quotes. A quoted value must be on one line, so newlines are escaped.
var confEscaper = strings.NewReplacer(`'`, `''`, `\`, `\\`, "\n", `\n`, "\r", `\r`)

// ParseConf parses a configuration file as PostgreSQL does: it accepts comments, an optional equals sign, unquoted
// words and numbers, and doubled quotes and backslash escapes inside quotes. The entries are in file order. Names may
// be repeated. Include directives are returned as entries and not followed.
//
// If the file has syntax errors, the error lists every invalid line. The entries of the valid lines are still returned,
// although PostgreSQL would reject the whole file.
//
// See https://www.postgresql.org/docs/current/config-setting.html.
func ParseConf(text string) ([]ConfEntry, error) {
	var entries []ConfEntry
	var problems []error
	number := 0
	for line := range strings.Lines(text) {
		number++
		name, value, err := parseConfLine(strings.TrimSuffix(line, "\n"))
		switch {
		case err != nil:
			problems = append(problems, fmt.Errorf("line %d: %w", number, err))
		case name != "":
			entries = append(entries, ConfEntry{Name: name, Value: value, Line: number})
		}
	}
	return entries, errors.Join(problems...)
}

// EffectiveConf returns the values that a file sets, keyed by lower-case name. If a name is repeated, the last entry
// wins. Include directives are omitted.
func EffectiveConf(entries []ConfEntry) map[string]string {
	values := make(map[string]string, len(entries))
	for _, entry := range entries {
		if !entry.Include() {
			values[strings.ToLower(entry.Name)] = entry.Value
		}
	}
	return values
}

// parseConfLine reads one line. The name is empty for blank lines and comments.
func parseConfLine(line string) (name, value string, err error) {
	words, err := confWords(line)
	if err != nil || len(words) == 0 {
		return "", "", err
	}
	if words[0].kind != confName && words[0].kind != confQualified {
		return "", "", fmt.Errorf("%s is not a parameter name", words[0].text)
	}
	name = words[0].text
	rest := words[1:]
	if len(rest) > 0 && rest[0].kind == confEquals {
		rest = rest[1:]
	}
	if len(rest) == 0 {
		return "", "", fmt.Errorf("%s has no value", name)
	}
	switch rest[0].kind {
	case confEquals:
		return "", "", fmt.Errorf("%s has two equals signs", name)
	case confQualified:
		// PostgreSQL's scanner reads a.b as a qualified parameter name, which is not valid as a value.
		return "", "", fmt.Errorf("write the value %s in single quotes", rest[0].text)
	}
	if len(rest) > 1 {
		return "", "", fmt.Errorf("unexpected %s after the value of %s; write the value in single quotes", rest[1].text, name)
	}
	return name, rest[0].value(), nil
}

type confKind int

const (
	confName      confKind = iota // work_mem
	confQualified                 // plpgsql.extra_warnings
	confEquals                    // =
	confQuoted                    // '...'
	confPlain                     // a number with or without a unit, or a word like 127.0.0.1/8 that begins with a letter
)

type confWord struct {
	kind confKind
	text string
}

func (w confWord) value() string {
	if w.kind == confQuoted {
		return unquoteConf(w.text)
	}
	return w.text
}

// confWords splits a line into words. Like PostgreSQL's scanner it always takes the longest possible word.
func confWords(line string) ([]confWord, error) {
	var words []confWord
	for line != "" {
		switch c := line[0]; {
		case c == ' ' || c == '\t' || c == '\r':
			line = line[1:]
			continue
		case c == '#':
			return words, nil
		}
		word := scanConfWord(line)
		if word.text == "" {
			if line[0] == '\'' {
				return nil, errors.New("a quoted value has no closing quote")
			}
			return nil, fmt.Errorf("syntax error near %q; write the value in single quotes", line)
		}
		words = append(words, word)
		line = line[len(word.text):]
	}
	return words, nil
}

// confNumber matches the tokens REAL and INTEGER of guc-file.l. Without quotes, only a whole number can have a unit.
var confNumber = regexp.MustCompile(`^[+-]?(?:\d*\.\d*(?:[eE][+-]?\d+)?|(?:0x[[:xdigit:]]+|\d+)[A-Za-z]*)`)

func scanConfWord(line string) confWord {
	switch c := line[0]; {
	case c == '=':
		return confWord{confEquals, "="}
	case c == '\'':
		return confWord{confQuoted, line[:quotedLength(line)]}
	case confLetter(c):
		return scanConfName(line)
	}
	return confWord{confPlain, confNumber.FindString(line)}
}

// scanConfName scans the longest of three forms: a name, name.name, or an unquoted value, which may also contain - . _
// : and /. On a tie, the first form wins.
func scanConfName(line string) confWord {
	name := nameLength(line)
	if name < len(line) && line[name] == '.' {
		if second := nameLength(line[name+1:]); second > 0 {
			name += 1 + second
		}
	}
	isUnquoted := func(c byte) bool { return confLetter(c) || decimalDigit(c) || strings.IndexByte("-./:", c) >= 0 }
	word := 0
	for word < len(line) && isUnquoted(line[word]) {
		word++
	}
	switch {
	case word > name:
		return confWord{confPlain, line[:word]}
	case strings.Contains(line[:name], "."):
		return confWord{confQualified, line[:name]}
	}
	return confWord{confName, line[:name]}
}

func nameLength(text string) int {
	for n := range len(text) {
		isLaterDigit := n > 0 && decimalDigit(text[n])
		if !confLetter(text[n]) && !isLaterDigit {
			return n
		}
	}
	return len(text)
}

func decimalDigit(c byte) bool { return '0' <= c && c <= '9' }

func asciiLetter(c byte) bool { return 'a' <= c|0x20 && c|0x20 <= 'z' }

func confLetter(c byte) bool { return c == '_' || c >= 0x80 || asciiLetter(c) }

// quotedLength returns the length of the quoted text at the beginning of a line, or zero if it has no
// closing quote.
func quotedLength(line string) int {
	for i := 1; i < len(line); i++ {
		switch {
		case line[i] == '\\':
			i++
		case line[i] == '\'' && i+1 < len(line) && line[i+1] == '\'':
			i++
		case line[i] == '\'':
			return i + 1
		}
	}
	return 0
}

// unquoteConf removes the quotes and decodes the backslash escapes, which are those of C and bytes written as up to
// three octal digits. Any other escaped character stands for itself.
func unquoteConf(quoted string) string {
	inner := quoted[1 : len(quoted)-1]
	var value strings.Builder
	for i := 0; i < len(inner); i++ {
		c := inner[i]
		switch {
		case c == '\'':
			i++
		case c == '\\':
			i++
			var length int
			c, length = escapedByte(inner[i:])
			i += length - 1
		}
		if c == 0 {
			break // PostgreSQL stores the value as a C string
		}
		value.WriteByte(c)
	}
	return value.String()
}

// escapedByte decodes the escape sequence at the beginning of text, which follows a backslash.
func escapedByte(text string) (c byte, length int) {
	for length < min(len(text), 3) && '0' <= text[length] && text[length] <= '7' {
		c = c<<3 | (text[length] - '0')
		length++
	}
	if length > 0 {
		return c, length
	}
	if i := strings.IndexByte("bfnrt", text[0]); i >= 0 {
		return "\b\f\n\r\t"[i], 1
	}
	return text[0], 1
}
