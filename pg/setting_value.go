package pg

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// Check returns an error if PostgreSQL would reject the value. The error names the setting and suggests a correction.
// Any value of a string setting is accepted, because only the server can validate those (DateStyle, log_destination and
// others).
func (s Setting) Check(value string) error {
	if s.Context == ContextInternal {
		return fmt.Errorf("%s is read-only in PostgreSQL; remove it", s.Name)
	}
	switch s.Type {
	case SettingBool:
		if _, ok := parseBool(value); !ok {
			return fmt.Errorf("%s = %q is not a boolean; use on or off", s.Name, value)
		}
	case SettingInteger, SettingReal:
		return s.checkNumber(value)
	case SettingEnum:
		if _, ok := s.enum(value); !ok {
			return fmt.Errorf("%s cannot be %q; use one of %s", s.Name, value, s.enumText())
		}
	}
	if strings.ContainsRune(value, 0) {
		return fmt.Errorf("%s contains a NUL byte; remove it", s.Name)
	}
	return nil
}

func (s Setting) checkNumber(value string) error {
	v, err := s.Number(value)
	if err != nil {
		return err
	}
	low, lowErr := strconv.ParseFloat(s.Min, 64)
	high, highErr := strconv.ParseFloat(s.Max, 64)
	tooLow := lowErr == nil && v < low
	tooHigh := highErr == nil && v > high
	if tooLow || tooHigh {
		return fmt.Errorf("%s = %q is out of range; use %s", s.Name, value, s.rangeText())
	}
	return nil
}

func (s Setting) enumText() string {
	shown := make([]string, len(s.Enum))
	for i, value := range s.Enum {
		shown[i] = value
		if value == "" {
			shown[i] = `""`
		}
	}
	return strings.Join(shown, ", ")
}

// Normalize returns the value as SHOW would print it: on or off for booleans, numbers in the largest unit in which they
// are whole, and the canonical spelling of an enum. String settings and values that Check rejects are returned
// unchanged.
func (s Setting) Normalize(value string) string {
	switch s.Type {
	case SettingBool:
		if v, ok := parseBool(value); ok {
			return boolText(v)
		}
	case SettingInteger, SettingReal:
		if v, err := s.Number(value); err == nil {
			return s.numberText(v)
		}
	case SettingEnum:
		if v, ok := s.enum(value); ok {
			return v
		}
	}
	return value
}

// Equal reports whether two strings denote the same value, as 256MB and 262144kB do. Real numbers are compared to six
// digits, since SHOW prints no more. A value that Check rejects is equal only to the same string.
func (s Setting) Equal(a, b string) bool {
	if a == b {
		return true
	}
	if s.Type == SettingString {
		fold := s.folding()
		return fold != nil && fold(a) == fold(b)
	}
	return s.Normalize(a) == s.Normalize(b)
}

// folding returns a function that canonicalizes values, for the few string settings whose spelling the server changes.
func (s Setting) folding() func(string) string {
	switch s.Name {
	case "TimeZone", "log_timezone":
		return strings.ToLower
	case "DateStyle":
		return foldDateStyle
	case "client_encoding":
		return func(v string) string { return strings.ToLower(strings.NewReplacer("-", "", "_", "").Replace(v)) }
	}
	return nil
}

func foldDateStyle(value string) string {
	words := strings.Split(strings.ToLower(value), ",")
	for i := range words {
		words[i] = strings.TrimSpace(words[i])
	}
	slices.Sort(words)
	return strings.Join(words, ",")
}

// enum returns the spelling that SHOW would print.
func (s Setting) enum(value string) (string, bool) {
	for _, known := range s.Enum {
		if strings.EqualFold(known, value) {
			return known, true
		}
	}
	known, ok := s.synonyms[strings.ToLower(value)]
	return known, ok
}

// parseBool parses on, off, true, false, yes and no, their unambiguous prefixes, and 1 and 0.
func parseBool(value string) (v, ok bool) {
	word := strings.ToLower(value)
	// The prefix "o" could be on or off.
	if word == "" || word == "o" {
		return false, false
	}
	for _, known := range []string{"true", "yes", "on", "1"} {
		if strings.HasPrefix(known, word) {
			return true, true
		}
	}
	for _, known := range []string{"false", "no", "off", "0"} {
		if strings.HasPrefix(known, word) {
			return false, true
		}
	}
	return false, false
}

func boolText(v bool) string {
	if v {
		return "on"
	}
	return "off"
}

// SplitList returns the items of a setting that is a list, such as listen_addresses and unix_socket_directories,
// without their quotes. A quoted item may contain commas.
func SplitList(value string) []string {
	var items []string
	var item strings.Builder
	quoted := false
	add := func() {
		if text := strings.TrimSpace(item.String()); text != "" {
			items = append(items, text)
		}
		item.Reset()
	}
	for i := 0; i < len(value); i++ {
		c := value[i]
		isDoubledQuote := strings.HasPrefix(value[i:], `""`)
		switch {
		case quoted && isDoubledQuote:
			item.WriteByte(c)
			i++
		case c == '"':
			quoted = !quoted
		case c == ',' && !quoted:
			add()
		default:
			item.WriteByte(c)
		}
	}
	add()
	return items
}

// JoinList quotes and joins items so that SplitList and PostgreSQL parse them back unchanged.
func JoinList(items []string) string {
	quoted := make([]string, len(items))
	for i, item := range items {
		quoted[i] = QuoteListItem(item)
	}
	return strings.Join(quoted, ",")
}

// QuoteListItem quotes a list item so that SplitList and PostgreSQL parse it back unchanged.
func QuoteListItem(item string) string { return `"` + strings.ReplaceAll(item, `"`, `""`) + `"` }
