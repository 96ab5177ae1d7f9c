package objstore

import (
	"cmp"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strconv"
)

// Parameters parses the query parameters of a repository URL. Its methods consume the parameters that they read, and
// Err reports any that remain. Errors include a parameter's name but never its value.
type Parameters struct {
	query url.Values // parameters not yet consumed
	err   error      // the first error
}

// NewParameters returns the parameters of a query.
func NewParameters(query url.Values) *Parameters { return &Parameters{query: maps.Clone(query)} }

// Has reports whether a parameter is present and not yet consumed.
func (p *Parameters) Has(key string) bool { return p.query.Has(key) }

// Text consumes the given parameters and returns the first non-empty value, or "".
func (p *Parameters) Text(keys ...string) string {
	var text string
	for _, key := range keys {
		text = cmp.Or(text, p.query.Get(key))
		p.query.Del(key)
	}
	return text
}

// Flag consumes the given boolean parameters and reports whether any of them is true.
func (p *Parameters) Flag(keys ...string) bool {
	var set bool
	for _, key := range keys {
		text := p.Text(key)
		if text == "" {
			continue
		}
		value, err := strconv.ParseBool(text)
		if err != nil {
			p.fail("parameter %s of the URL is neither true nor false", key)
		}
		set = set || value
	}
	return set
}

// Choice consumes a parameter and returns its value, which must be empty or one of values.
func (p *Parameters) Choice(key string, values ...string) string {
	text := p.Text(key)
	if text != "" && !slices.Contains(values, text) {
		p.fail("parameter %s of the URL must be one of %q", key, values)
	}
	return text
}

// Reject consumes a parameter that is no longer supported, and records an error unless its value is empty or "false".
func (p *Parameters) Reject(key, reason string) {
	if text := p.Text(key); text != "" && text != "false" {
		p.fail("parameter %s of the URL is no longer supported: %s", key, reason)
	}
}

func (p *Parameters) fail(format string, values ...any) {
	p.err = cmp.Or(p.err, fmt.Errorf(format, values...))
}

// Err returns the first error recorded, or else an error for a parameter that was not consumed.
func (p *Parameters) Err() error {
	p.Reject("storage_class", "set storage_class and wal_storage_class in the repository block")
	for key := range p.query {
		p.fail("unknown parameter %q in the URL", key)
	}
	return p.err
}
