package program_test

import (
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/instance/program"
)

// os/exec uses io.Copy, which bypasses Write if the destination has a ReadFrom method.
func TestCopiedOutputIsLimited(t *testing.T) {
	const limit = 2000
	input := strings.NewReader(strings.Repeat("x", 100*limit))
	output, err := program.Line{"/bin/cat"}.Run(t.Context(), sysuser.User{}, time.Hour, input)
	if err != nil || input.Len() > 0 || len(output) != limit {
		t.Errorf("left %d bytes unread and kept %d, want 0 and %d: %v", input.Len(), len(output), limit, err)
	}
}
