package logfiles

import (
	"cmp"
	"encoding/json"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
)

// timestamp matches the times of PostgreSQL's %m, %t and %n, of csvlog and jsonlog, and of PgBouncer.
var timestamp = regexp.MustCompile(`\d{4}-\d\d-\d\d \d\d:\d\d:\d\d(\.\d+)? ([A-Za-z]+|[+-]\d+)|^\d{10}\.\d{3}`)

// maxPrefix is the number of bytes at the start of a line in which its time is expected.
const maxPrefix = 128

// parseLine returns the time of a log line, which is zero if it has none, and its text without a leading time.
func parseLine(line string) (time.Time, string) {
	if strings.HasPrefix(line, "\t") {
		return time.Time{}, line // it continues a message, so any time in it is data
	}
	if at, text, ok := parseOwnLine(line); ok {
		return at, text
	}
	stamp := timestamp.FindString(line[:min(len(line), maxPrefix)])
	at, err := pg.ParseTimestamp(stamp, time.Local)
	if err != nil {
		return time.Time{}, line
	}
	return at, strings.TrimPrefix(line, stamp+" ")
}

// parseOwnLine converts a JSON line of ramd, the guard or the pooler's supervisor to text.
func parseOwnLine(line string) (at time.Time, text string, ok bool) {
	var fields map[string]json.RawMessage
	if !strings.HasPrefix(line, "{") || json.Unmarshal([]byte(line), &fields) != nil {
		return time.Time{}, "", false
	}
	take := func(name string) (value string) {
		_ = json.Unmarshal(fields[name], &value) // a missing field is empty
		delete(fields, name)
		return value
	}
	at, err := time.Parse(time.RFC3339, cmp.Or(take("timestamp"), take("time")))
	if err != nil {
		return time.Time{}, "", false
	}
	text = strings.ToUpper(take("level")) + ": " + take("message")
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		value := string(fields[name])
		if strings.HasPrefix(value, `"`) {
			value = strconv.Quote(take(name)) // a spec.Redactor recognizes Go's escapes, but not those of JSON
		}
		text += " " + name + "=" + value
	}
	return at, text, true
}
