package logs

import (
	"bytes"
	"encoding/json"
	"io"
	"slices"
	"sync/atomic"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/spec"
)

// Redact makes all loggers of the log, including existing ones, remove sensitive values from their fields. The argument
// is called for each line, possibly concurrently, and must not log.
func (l *Log) Redact(current func() *spec.Redactor) { l.redactor.Store(&current) }

// redactingWriter removes sensitive values from log lines. Each Write is one line of JSON.
type redactingWriter struct {
	out      io.Writer
	redactor *atomic.Pointer[func() *spec.Redactor]
}

// constantFields never contain a spec value. A match in them is a coincidence, and redacting it would reveal the value.
var constantFields = []string{zerolog.LevelFieldName, zerolog.MessageFieldName, timestampField, "component", "node"}

// Write implements io.Writer.
func (w redactingWriter) Write(line []byte) (int, error) {
	out := line
	if current := w.redactor.Load(); current != nil {
		out = redactLine(line, (*current)())
	}
	if _, err := w.out.Write(out); err != nil {
		return 0, err
	}
	return len(line), nil
}

func redactLine(line []byte, redactor *spec.Redactor) []byte {
	if redactor.Empty() {
		return line
	}
	var fields map[string]any
	decoder := json.NewDecoder(bytes.NewReader(line))
	decoder.UseNumber()
	if decoder.Decode(&fields) != nil {
		return []byte(redactor.Redact(string(line)))
	}
	changed := false
	var redact func(v any) any
	redact = func(v any) any {
		switch v := v.(type) {
		case string:
			redacted := redactor.Redact(v)
			changed = changed || redacted != v
			return redacted
		case []any:
			for i := range v {
				v[i] = redact(v[i])
			}
		}
		return v
	}
	for name, v := range fields {
		if !slices.Contains(constantFields, name) {
			fields[name] = redact(v)
		}
	}
	if !changed {
		return line
	}
	line, _ = json.Marshal(fields) // decoded JSON always encodes
	return append(line, '\n')
}
