package hclspec_test

import (
	"strings"
	"testing"

	"github.com/ramhq/ram/spec/hclspec"
)

func TestFunctionResultsAreLimited(t *testing.T) {
	const megabyte = `format("%01000000d", 1)`
	for _, expression := range []string{
		`length(setproduct(range(1000), range(1000), range(1000)))`,
		`indent(900000000, "a\nb")`,
		`format("%900000000d", 1)`,
		`formatlist("%900000000d", [1, 2])`,
		`join(` + megabyte + `, range(1000))`,
		`replace(` + megabyte + `, "0", "0000000000")`,
		`replace(` + megabyte + `, "", "0000000000")`,
		`regex_replace(` + megabyte + `, "0", "0000000000")`,
		`regex_replace(` + megabyte + `, ".*", "$0$0$0$0")`,
		`format("%[1]s%[1]s%[1]s", ` + megabyte + `)`,
	} {
		_, diagnostics := parse(inTag(expression), hclspec.Options{})
		if !strings.Contains(diagnostics.Error(), "too large for a spec") {
			t.Errorf("%s: %s", expression, diagnostics.Error())
		}
	}
	for _, expression := range []string{
		`length(setproduct(range(10), range(10)))`, `indent(4, "a\nb")`, `format("%08.3f", 1)`, `join(", ", ["a", "b"])`,
		`replace("a.b", ".", "-")`, `regex_replace("a.b", "[.]", "-")`, `join(",", formatlist("%s:5432", ["a", "b"]))`,
	} {
		if _, diagnostics := parse(inTag(expression), hclspec.Options{}); diagnostics.HasErrors() {
			t.Errorf("%s: %s", expression, diagnostics.Error())
		}
	}
}

func TestASpecCannotRedrawTheTerminal(t *testing.T) {
	for _, text := range []string{"\x1b[2K", "\u202e", "\r", "\u009b2J"} {
		_, diagnostics := parse(inTag(`nothing("`+text+`")`), hclspec.Options{})
		if shown := diagnostics.Error(); !strings.Contains(shown, "nothing") || strings.Contains(shown, text) {
			t.Errorf("%q is shown unescaped: %q", text, shown)
		}
	}
}

// inTag returns a spec with an expression as the value of a tag.
func inTag(expression string) string {
	return "cluster \"demo\" {\n  postgres { version = 15 }\n  node \"a\" {\n    host = \"10.0.0.11\"\n    tags = { x = " + expression + " }\n  }\n}\n"
}

func TestSpecsDoNotPublishSecrets(t *testing.T) {
	opts := hclspec.Options{
		Env:      func(name string) (string, bool) { return "s3cret", true },
		ReadFile: func(string) ([]byte, error) { return []byte("s3cret"), nil },
		VarFiles: []hclspec.Source{{Name: "vars", Text: []byte("ldap_password = \"s3cret\"\nrack = \"s3cret\"")}},
	}
	const variables = "variable \"ldap_password\" { }\nvariable \"rack\" { }\n"
	for expression, want := range map[string]string{
		`file("rack")`:                    "comes from a file",
		`env("LDAP_PASSWORD")`:            "may be a secret",
		`var.ldap_password`:               "may be a secret",
		`upper(file("rack"))`:             "comes from a file",
		`env("AWS_SECRET_ACCESS_KEY")`:    "credential of ramd or ramctrl",
		`env("AZURE_STORAGE_KEY", "x")`:   "credential of ramd or ramctrl",
		`env("RAM_TOKEN")`:                "credential of ramd or ramctrl",
		`"${env("aws_session_token")}-x"`: "credential of ramd or ramctrl",
	} {
		_, diagnostics := parse(variables+inTag(expression), opts)
		if text := diagnostics.Error(); !strings.Contains(text, want) || strings.Contains(strings.ToLower(text), "s3cret") {
			t.Errorf("%s: %s", expression, text)
		}
	}
	for _, expression := range []string{`env("RACK")`, `env("AWS_REGION")`, `var.rack`} {
		if _, diagnostics := parse(variables+inTag(expression), opts); diagnostics.HasErrors() {
			t.Errorf("%s: %s", expression, diagnostics.Error())
		}
	}
}
