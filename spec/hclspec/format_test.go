package hclspec_test

import (
	"errors"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/spec/hclspec"
)

func TestFormat(t *testing.T) {
	for _, tt := range []struct{ rule, text, want string }{
		{"indents by two and aligns equals signs", "a {\nb=1\n    long   =  2\n}", "a {\n  b    = 1\n  long = 2\n}\n"},
		{"collapses consecutive blank lines", "a = 1\n\n\n\nb = 2\n", "a = 1\n\nb = 2\n"},
		{"removes empty lines at the edges of blocks and lists", "a {\n\n  b = [\n\n    1,\n\n  ]\n\n}\n", "a {\n  b = [\n    1,\n  ]\n}\n"},
		{"removes empty lines and blanks at the edges of the file", "\n\na = 1  \n\n\n", "a = 1\n"},
		{"keeps comments and the empty lines around them", "# one\n\n# two {\n\na = 1 # three\n", "# one\n\n# two {\n\na = 1 # three\n"},
		{"preserves heredocs", "a = <<EOT\n\n\n  x  \n\n}\nEOT\n\n\nb = 1\n", "a = <<EOT\n\n\n  x  \n\n}\nEOT\n\nb = 1\n"},
		{"preserves multi-line comments", "/* a\n\n\n b  \n*/\na = 1\n", "/* a\n\n\n b  \n*/\na = 1\n"},
		{"converts CRLF to LF", "a = 1\r\nb = 2\r\n", "a = 1\nb = 2\n"},
		{"removes carriage returns at the end of a comment", "# a\r \n# b\r", "# a\n# b\n"},
		{"removes repeated carriage returns in a multi-line comment", "/* a\n b\r\r\n*/ # c\r", "/* a\n b\n*/ # c\n"},
		{"ignores a brace at the end of a comment", "a = 1 # {\n\nbb = 2 // [\n\nc = 3\n", "a = 1 # {\n\nbb = 2 // [\n\nc = 3\n"},
		{"returns no text for a blank file", "\n\n", ""},
	} {
		t.Run(tt.rule, func(t *testing.T) {
			got, err := hclspec.Format("x.hcl", []byte(tt.text))
			if err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(tt.want, string(got)); diff != "" {
				t.Errorf("(-want +got):\n%s", diff)
			}
			again, err := hclspec.Format("x.hcl", got)
			if err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(string(got), string(again)); diff != "" {
				t.Errorf("formatting is not idempotent:\n%s", diff)
			}
		})
	}
}

func TestFormatRejectsBrokenSyntax(t *testing.T) {
	_, err := hclspec.Format("x.hcl", []byte("a {\n"))
	found, ok := errors.AsType[hclspec.Diagnostics](err)
	if !ok || !found.HasErrors() || found[0].File != "x.hcl" {
		t.Errorf("got %v, want diagnostics of x.hcl", err)
	}
}

func FuzzFormat(f *testing.F) {
	for _, text := range goldenTexts(f) {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		once, err := hclspec.Format("x.hcl", text)
		if err != nil {
			return
		}
		twice, err := hclspec.Format("x.hcl", once)
		if err != nil {
			t.Fatalf("the formatted text does not parse: %v\n%q", err, once)
		}
		if string(once) != string(twice) {
			t.Fatalf("formatting is not idempotent:\n%q\n%q", once, twice)
		}
	})
}
