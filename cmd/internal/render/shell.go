package render

import (
	"fmt"
	"regexp"
	"strings"
	"unicode"
)

var needsNoQuotes = regexp.MustCompile(`^[\w./:,@%+-][\w./:,=@%+-]*$`)

// ShellWord quotes text for a shell if necessary. The result is safe to paste into a terminal.
func ShellWord(text string) string {
	if needsNoQuotes.MatchString(text) {
		return text
	}
	// A terminal interprets a pasted control character even between quotes, and fish does the same with a backslash.
	needsEscape := func(r rune) bool { return !unicode.IsPrint(r) || r == '\\' || r == unicode.ReplacementChar }
	if !strings.ContainsFunc(text, needsEscape) {
		return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
	}
	var escaped strings.Builder
	for _, b := range []byte(text) {
		if b < ' ' || b > '~' || b == '\\' || b == '\'' {
			fmt.Fprintf(&escaped, `\%03o`, b)
		} else {
			escaped.WriteByte(b)
		}
	}
	return "$'" + escaped.String() + "'"
}
