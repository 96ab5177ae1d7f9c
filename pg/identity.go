package pg

import (
	"fmt"
	"strconv"
)

const (
	// Superuser is the role that initdb creates. It belongs to the operator, who may change its password and
	// attributes, or rename it.
	Superuser = "postgres"
	// OwnSuperuser is the role with which ramd logs in. The primary's ramd creates it.
	OwnSuperuser = "ram_superuser"
	// Database is the default database for connections of ramd and most clients. initdb creates it.
	Database = "postgres"
)

// Timeline is the number of a branch of a cluster's WAL history. Each promotion begins a new one. The zero Timeline is
// unknown.
type Timeline uint32

// SystemID is the system identifier of a database cluster. initdb generates it, and all clones share it. The zero
// SystemID is unknown. In JSON it is a decimal string, because it exceeds the precision of JavaScript's numbers.
type SystemID uint64

// ParseSystemID parses a system identifier in decimal form, as PostgreSQL prints it. The empty string yields the zero
// SystemID. It returns an error for malformed text.
func ParseSystemID(s string) (SystemID, error) {
	if s == "" {
		return 0, nil
	}
	v, err := strconv.ParseUint(s, 10, 64)
	if err != nil {
		return 0, fmt.Errorf("system identifier %q is not a number", s)
	}
	return SystemID(v), nil
}

// String returns the decimal form.
func (id SystemID) String() string { return strconv.FormatUint(uint64(id), 10) }

// MarshalText implements encoding.TextMarshaler. The zero SystemID is the empty string.
func (id SystemID) MarshalText() ([]byte, error) {
	if id == 0 {
		return nil, nil
	}
	return []byte(id.String()), nil
}

// UnmarshalText implements encoding.TextUnmarshaler with ParseSystemID.
func (id *SystemID) UnmarshalText(text []byte) error {
	v, err := ParseSystemID(string(text))
	if err != nil {
		return err
	}
	*id = v
	return nil
}
