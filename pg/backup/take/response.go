package take

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"strconv"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/ramhq/ram/pg"
)

// readPosition reads a result with one row: an LSN and a timeline.
func (s *stream) readPosition() (position, error) {
	rows, err := s.readRows()
	if err != nil {
		return position{}, err
	}
	if len(rows) != 1 || len(rows[0]) < 2 {
		return position{}, errors.New("the server sent no position for the start or end of the backup")
	}
	lsn, err := pg.ParseLSN(string(rows[0][0]))
	if err != nil {
		return position{}, err
	}
	timeline, err := strconv.ParseUint(string(rows[0][1]), 10, 32)
	if err != nil || lsn == 0 || timeline == 0 {
		return position{}, fmt.Errorf("the server sent an invalid position for the start or end of the backup: "+
			"%q on timeline %q", rows[0][0], rows[0][1])
	}
	return position{lsn: lsn, timeline: pg.Timeline(timeline)}, nil
}

// readRows reads one result set. A null value becomes nil.
func (s *stream) readRows() ([][][]byte, error) {
	var rows [][][]byte
	for {
		m, err := s.receive()
		if err != nil {
			return nil, err
		}
		switch m := m.(type) {
		case *pgproto3.RowDescription:
		case *pgproto3.DataRow:
			row := make([][]byte, len(m.Values))
			for i, value := range m.Values {
				row[i] = bytes.Clone(value)
			}
			rows = append(rows, row)
		case *pgproto3.CommandComplete:
			return rows, nil
		default:
			return nil, unexpected(m, "a row")
		}
	}
}

// beginCopy reads the message that begins a COPY.
func (s *stream) beginCopy() error {
	m, err := s.receive()
	if err != nil {
		return err
	}
	if _, ok := m.(*pgproto3.CopyOutResponse); !ok {
		return unexpected(m, "the beginning of a COPY")
	}
	s.inContent = true
	return nil
}

// maxWarnings limits the number of server warnings logged per backup. There may be one for each file.
const maxWarnings = 20

// receive returns the next message of the response. It logs server warnings, such as those about corrupt pages.
func (s *stream) receive() (pgproto3.BackendMessage, error) {
	for {
		m, err := s.messages.Receive()
		if err != nil {
			return nil, fmt.Errorf("lost the connection to PostgreSQL: %w", err)
		}
		switch m := m.(type) {
		case *pgproto3.ErrorResponse:
			return nil, fmt.Errorf("PostgreSQL aborted the backup: %w", pgconn.ErrorResponseToPgError(m))
		case *pgproto3.NoticeResponse:
			if s.warnings++; s.warnings <= maxWarnings {
				s.logger.Warn().Str("severity", m.Severity).Str("text", m.Message).Str("detail", m.Detail).
					Msg("warning from PostgreSQL during the base backup")
			}
		case *pgproto3.ParameterStatus:
		default:
			return m, nil
		}
	}
}

// parseTablespace reads a row of the list that precedes the archives. Its columns are the OID and the location, both
// null for the data directory, and the estimated size in kilobytes.
func parseTablespace(row [][]byte) (tablespace, error) {
	if len(row) < 3 {
		return tablespace{}, errors.New("the server announced a tablespace without its size")
	}
	var t tablespace
	if row[0] != nil {
		oid, err := strconv.ParseUint(string(row[0]), 10, 32)
		if err != nil || oid == 0 || len(row[1]) == 0 {
			return tablespace{}, fmt.Errorf("the server announced an invalid tablespace %q at %q", row[0], row[1])
		}
		t.oid, t.location = uint32(oid), string(row[1])
	}
	if row[2] != nil {
		kilobytes, err := strconv.ParseInt(string(row[2]), 10, 64)
		if err != nil || kilobytes < 0 || kilobytes > math.MaxInt64/int64(pg.KB) {
			return tablespace{}, fmt.Errorf("the server estimated a size of %q kilobytes, which is not a size", row[2])
		}
		t.size = pg.Bytes(kilobytes) * pg.KB
	}
	return t, nil
}

func unexpected(m pgproto3.BackendMessage, want string) error {
	return fmt.Errorf("the server sent %T instead of %s; is this a PostgreSQL server of version %d or later?", m, want, oldestMajor)
}
