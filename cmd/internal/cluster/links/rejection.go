package links

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/base/transport"
)

// rejection is a response of PostgreSQL that ends an attempt to connect.
type rejection struct{ message string }

func (r rejection) Error() string { return r.message }

// rejectionOf returns the server's error with its hint, which usually names the setting to change.
func rejectionOf(response *pgproto3.ErrorResponse) rejection {
	message := pgconn.ErrorResponseToPgError(response).Error()
	if response.Hint != "" {
		message += "; HINT: " + strings.TrimSuffix(response.Hint, ".")
	}
	return rejection{message}
}

// isRejection reports whether the error of an attempt to connect follows from a response of the other end.
func isRejection(err error) bool {
	if errors.As(err, new(rejection)) || errors.As(err, new(*api.Error)) {
		return true
	}
	if errors.As(err, new(net.Error)) || errors.Is(err, io.EOF) {
		return false // the network can interrupt a TLS handshake too
	}
	// The other end has presented a certificate that this node does not accept.
	return errors.As(err, new(*tls.CertificateVerificationError)) || errors.As(err, new(*transport.AuthenticationError))
}
