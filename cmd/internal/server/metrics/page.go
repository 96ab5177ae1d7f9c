// Package metrics makes the page that Prometheus reads: what ramd knows of its node and, if it leads, of the cluster.
package metrics

import (
	"bytes"
	"fmt"
	"io"
	"strconv"
	"strings"
)

// ContentType is that of a page.
const ContentType = "text/plain; version=0.0.4; charset=utf-8"

// Page collects metrics and writes them in the text format of Prometheus. Values with the same name stand together there.
type Page struct {
	families []*family
	byName   map[string]*family
}

type family struct {
	name, kind, help string
	values           bytes.Buffer
}

// NewPage returns an empty page.
func NewPage() *Page { return &Page{byName: map[string]*family{}} }

// Set is a part of a page whose metrics have some labels in common.
type Set struct {
	page   *Page
	labels string
}

// With returns the part of the page with these labels, which are names and values by turns.
func (p *Page) With(labels ...string) Set { return Set{page: p, labels: format(labels)} }

// With returns the part of the set that has these labels in addition.
func (s Set) With(labels ...string) Set {
	return Set{page: s.page, labels: join(s.labels, format(labels))}
}

// Gauge adds a value that can fall.
func (s Set) Gauge(name, help string, value float64) { s.add("gauge", name, help, value) }

// Flag adds 1 or 0.
func (s Set) Flag(name, help string, value bool) {
	if value {
		s.Gauge(name, help, 1)
		return
	}
	s.Gauge(name, help, 0)
}

// Counter adds a value that only grows while what counts it runs.
func (s Set) Counter(name, help string, value float64) { s.add("counter", name, help, value) }

// Summary adds how often something happened and how long that took altogether, in seconds.
func (s Set) Summary(name, help string, count uint64, seconds float64) {
	f := s.family("summary", name, help)
	f.write("_sum", s.labels, seconds)
	f.write("_count", s.labels, float64(count))
}

func (s Set) add(kind, name, help string, value float64) {
	s.family(kind, name, help).write("", s.labels, value)
}

func (s Set) family(kind, name, help string) *family {
	f := s.page.byName[name]
	if f == nil {
		f = &family{name: name, kind: kind, help: help}
		s.page.byName[name], s.page.families = f, append(s.page.families, f)
	}
	return f
}

func (f *family) write(suffix, labels string, value float64) {
	f.values.WriteString(f.name + suffix)
	if labels != "" {
		f.values.WriteString("{" + labels + "}")
	}
	f.values.WriteString(" " + strconv.FormatFloat(value, 'g', -1, 64) + "\n")
}

// WriteTo implements io.WriterTo.
func (p *Page) WriteTo(w io.Writer) (written int64, err error) {
	for _, f := range p.families {
		n, err := fmt.Fprintf(w, "# HELP %s %s\n# TYPE %s %s\n%s", f.name, escapeHelp.Replace(f.help), f.name, f.kind, f.values.Bytes())
		if written += int64(n); err != nil {
			return written, err
		}
	}
	return written, nil
}

var (
	escapeHelp  = strings.NewReplacer(`\`, `\\`, "\n", `\n`)
	escapeLabel = strings.NewReplacer(`\`, `\\`, "\n", `\n`, `"`, `\"`)
)

func format(labels []string) string {
	text := ""
	for i := 0; i+1 < len(labels); i += 2 {
		text = join(text, labels[i]+`="`+escapeLabel.Replace(labels[i+1])+`"`)
	}
	return text
}

func join(a, b string) string {
	if a == "" || b == "" {
		return a + b
	}
	return a + "," + b
}
