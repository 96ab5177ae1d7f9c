package console

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgproto3"
)

// Request codes, which replace the protocol version in the first message of a connection.
//
// See https://www.postgresql.org/docs/current/protocol-message-formats.html.
const (
	cancelCode = 80877102
	sslCode    = 80877103
	gssCode    = 80877104

	protocolMajor = 3
	// maxStartup limits the size of the first message in bytes, as in PostgreSQL.
	maxStartup = 10_000
	// maxOffers limits the encryption requests before the startup message: one for TLS and one for GSSAPI.
	maxOffers = 2
)

// errNoSession closes a connection without sending an error.
var errNoSession = errors.New("no session was requested")

// startup is a decoded startup message.
type startup struct {
	parameters map[string]string
	// newer is set if the client requests a protocol version above 3.0. unknown lists the protocol options that it
	// requests.
	newer   bool
	unknown []string
}

// readStartup reads the first messages of a connection, and declines encryption. pgproto3 is not used here because it
// rejects newer protocol versions, whereas PostgreSQL negotiates.
func readStartup(conn io.ReadWriter) (startup, error) {
	for range maxOffers + 1 {
		begin, code, err := readFirst(conn)
		if err != nil {
			return startup{}, err
		}
		if code != sslCode && code != gssCode {
			return begin, nil
		}
		if _, err := conn.Write([]byte{'N'}); err != nil {
			return startup{}, errNoSession
		}
	}
	return startup{}, errors.New("encryption was already declined")
}

// readFirst reads a startup, encryption or cancel request, and returns its code.
func readFirst(conn io.Reader) (startup, uint32, error) {
	var header [8]byte
	if _, err := io.ReadFull(conn, header[:]); err != nil {
		return startup{}, 0, errNoSession // a probe of the socket, for example
	}
	size, code := binary.BigEndian.Uint32(header[:4]), binary.BigEndian.Uint32(header[4:])
	if size < uint32(len(header)) || size > maxStartup {
		return startup{}, 0, fmt.Errorf("invalid length of startup packet: %d", size)
	}
	message := make([]byte, size-4)
	// Decode the message as version 3.0 whatever the client has requested; see readStartup.
	binary.BigEndian.PutUint32(message, pgproto3.ProtocolVersion30)
	if _, err := io.ReadFull(conn, message[4:]); err != nil {
		return startup{}, 0, errNoSession
	}
	switch {
	case code == sslCode || code == gssCode:
		return startup{}, code, nil
	case code == cancelCode:
		return startup{}, 0, errNoSession // statements are too short to need canceling
	case code>>16 != protocolMajor:
		return startup{}, 0, fmt.Errorf("unsupported frontend protocol %d.%d: server supports 3.0", code>>16, code&0xffff)
	}
	begin, err := decodeStartup(message, code != pgproto3.ProtocolVersion30)
	return begin, code, err
}

// decodeStartup decodes a startup message without its length. The prefix _pq_. marks a protocol option, of which the
// console supports none.
func decodeStartup(message []byte, newer bool) (startup, error) {
	s := startup{newer: newer}
	if len(message) == 5 && message[4] == 0 {
		return s, nil // no parameters, not even a user
	}
	var decoded pgproto3.StartupMessage
	if err := decoded.Decode(message); err != nil {
		return s, fmt.Errorf("invalid startup packet: %w", err)
	}
	s.parameters = decoded.Parameters
	for name := range s.parameters {
		if strings.HasPrefix(name, "_pq_.") {
			s.unknown = append(s.unknown, name)
		}
	}
	slices.Sort(s.unknown)
	return s, nil
}
