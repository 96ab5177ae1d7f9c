package pg

import (
	"fmt"
	"strconv"
	"strings"
)

// LSN is a log sequence number, which is a byte position in the write-ahead log. The zero LSN means that the position
// is not known. In text and in JSON it has PostgreSQL's form, such as 16/B374D848.
type LSN uint64

// MaxLSN is later than every position in the WAL.
const MaxLSN = ^LSN(0)

// ParseLSN parses an LSN in PostgreSQL's text format, such as 16/B374D848. The empty string yields the zero LSN. It
// returns an error for malformed text.
func ParseLSN(s string) (LSN, error) {
	if s == "" {
		return 0, nil
	}
	high, low, _ := strings.Cut(s, "/")
	h, highErr := strconv.ParseUint(high, 16, 32)
	l, lowErr := strconv.ParseUint(low, 16, 32)
	if highErr != nil || lowErr != nil {
		return 0, fmt.Errorf("LSN %q is not of the form 0/16B3748", s)
	}
	return LSN(h<<32 | l), nil
}

// String returns PostgreSQL's textual form, and 0/0 for the zero LSN.
func (l LSN) String() string {
	return fmt.Sprintf("%X/%X", uint32(l>>32), uint32(l))
}

// Behind returns the number of bytes by which l trails other, or zero if l is not less than other.
func (l LSN) Behind(other LSN) Bytes {
	if l >= other {
		return 0
	}
	return Bytes(other - l)
}

// MarshalText implements encoding.TextMarshaler with String. The zero LSN is the empty string.
func (l LSN) MarshalText() ([]byte, error) {
	if l == 0 {
		return nil, nil
	}
	return []byte(l.String()), nil
}

// UnmarshalText implements encoding.TextUnmarshaler with ParseLSN.
func (l *LSN) UnmarshalText(text []byte) error {
	v, err := ParseLSN(string(text))
	if err != nil {
		return err
	}
	*l = v
	return nil
}

// Scan implements sql.Scanner for a pg_lsn or its text. NULL yields the zero LSN.
func (l *LSN) Scan(value any) error {
	text, ok := value.(string)
	if !ok && value != nil {
		return fmt.Errorf("cannot scan %T into an LSN", value)
	}
	return l.UnmarshalText([]byte(text))
}
