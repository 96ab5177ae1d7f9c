package daemon

import (
	"crypto/x509"
	"io"
	"net"
	"strings"
	"syscall"
	"testing"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/cmd/internal/base/transport"
)

func TestARestartOfAMemberIsNotLoggedAsAnImpostor(t *testing.T) {
	for _, c := range []struct {
		cause  error
		logged bool
	}{
		{io.EOF, false},
		{&net.OpError{Op: "read", Err: syscall.ECONNRESET}, false},
		{x509.UnknownAuthorityError{}, true},
	} {
		var log strings.Builder
		v := &voter{log: zerolog.New(&log)}
		v.noteImpostor("b", &transport.AuthenticationError{Err: c.cause})
		if (log.Len() > 0) != c.logged {
			t.Errorf("%v: the log has %q", c.cause, log.String())
		}
	}
}
