package spec

import (
	"cmp"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/ramhq/ram/pg"
)

// Redactor removes sensitive values from free text, such as error messages of PostgreSQL. Structured output is masked
// by position instead (Cluster.Redacted), so that an unrelated word with the same text is not masked.
//
// The zero Redactor removes nothing. Redact is safe for concurrent use, but not concurrently with Add.
type Redactor struct {
	texts []string // longest first, so that a value is replaced before any value that it contains
}

// hbaOption matches an option in a line of pg_hba.conf. The groups are its quoted and its unquoted value.
var hbaOption = regexp.MustCompile(`=(?:"([^"]*)"|(\S+))`)

// NewRedactor returns a Redactor for the sensitive elements of values. PostgreSQL's messages may quote only a part of a
// value, so the Redactor also removes the items of a list and the values of options in pg_hba.conf.
func NewRedactor(values []Value) *Redactor {
	r := &Redactor{}
	for _, v := range values {
		// A placeholder is the masked or encrypted form of a value, and discloses nothing.
		if IsPlaceholder(v.Text) || !v.Sensitive() {
			continue
		}
		r.Add(v.Text)
		parts := pg.SplitList(v.Text)
		if v.Name == HBAValue {
			parts = nil
			for _, option := range hbaOption.FindAllStringSubmatch(v.Text, -1) {
				parts = append(parts, option[1]+option[2])
			}
		}
		for _, part := range parts {
			if len(part) >= minPlain { // not the 1 of ldaptls=1
				r.Add(part)
			}
		}
	}
	return r
}

// Add makes Redact remove text, its Go-quoted form, and each of its lines.
func (r *Redactor) Add(text string) {
	quoted := strconv.Quote(text)
	forms := []string{text, quoted[1 : len(quoted)-1]}
	for line := range strings.Lines(text) {
		forms = append(forms, strings.TrimSpace(line))
	}
	longestFirst := func(a, b string) int { return cmp.Or(len(b)-len(a), strings.Compare(a, b)) }
	for _, form := range forms {
		if i, found := slices.BinarySearchFunc(r.texts, form, longestFirst); !found && form != "" {
			r.texts = slices.Insert(r.texts, i, form)
		}
	}
}

// Empty reports whether Redact removes nothing.
func (r *Redactor) Empty() bool { return len(r.texts) == 0 }

// minPlain is the length in bytes of the shortest value that is removed everywhere. Shorter ones are removed only
// inside quotes and after an equals sign.
const minPlain = 4

// Redact returns text with Mask in place of each sensitive value.
func (r *Redactor) Redact(text string) string {
	for _, value := range r.texts {
		if len(value) >= minPlain {
			text = strings.ReplaceAll(text, value, Mask)
			continue
		}
		text = strings.ReplaceAll(text, `"`+value+`"`, Mask)
		text = strings.ReplaceAll(text, "= "+value, "= "+Mask)
	}
	return text
}
