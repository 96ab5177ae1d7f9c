package objstore

import (
	"fmt"
	"net/url"
	"slices"
	"strconv"
)

// Parameters are the parameters of a repository's URL. Errors name a parameter and
// never repeat its value.
type Parameters struct {
	query url.Values // those that nobody has taken
	err   error      // the first one
}

// NewParameters returns the parameters of a query.
func NewParameters(query url.Values) *Parameters {
	p := &Parameters{query: url.Values{}}
	for key, values := range query {
		p.query[key] = values
	}
	return p
}

// Has reports whether a parameter is present and has not been taken.
func (p *Parameters) Has(key string) bool { return p.query.Has(key) }

// Text takes the first of the parameters that has a value.
func (p *Parameters) Text(keys ...string) string {
	var text string
	for _, key := range keys {
		if text == "" {
			text = p.query.Get(key)
		}
		p.query.Del(key)
	}
	return text
}

// Flag takes parameters that are true or false, and returns whether any is true.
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

// Choice takes a parameter that has one of several values, or none.
func (p *Parameters) Choice(key string, values ...string) string {
	text := p.Text(key)
	if text != "" && !slices.Contains(values, text) {
		p.fail("parameter %s of the URL has to be one of %q", key, values)
	}
	return text
}

// Refuse reports a parameter that ram once knew, unless it is false or empty.
func (p *Parameters) Refuse(key, reason string) {
	if text := p.Text(key); text != "" && text != "false" {
		p.fail("parameter %s of the URL is no longer supported: %s", key, reason)
	}
}

func (p *Parameters) fail(format string, values ...any) {
	if p.err == nil {
		p.err = fmt.Errorf(format, values...)
	}
}

// Err returns the first error, such as a parameter that nobody has taken.
func (p *Parameters) Err() error {
	for key := range p.query {
		p.fail("unknown parameter %q in the URL", key)
	}
	return p.err
}
