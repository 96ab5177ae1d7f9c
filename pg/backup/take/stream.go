package take

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strconv"

	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg"
)

// messageReader returns the server's messages. A message is valid until the next call.
type messageReader interface {
	Receive() (pgproto3.BackendMessage, error)
}

// position is the WAL position of the start or end of a backup.
type position struct {
	lsn      pg.LSN
	timeline pg.Timeline
}

// tablespace is a directory that the server sends as a separate archive. The data directory has OID zero.
type tablespace struct {
	oid      uint32
	location string
	size     pg.Bytes // the server's estimate
}

// contentKind identifies the content that Read returns after a call to next.
type contentKind int

const (
	contentEnd contentKind = iota // there is no more content
	contentArchive
	contentManifest
)

// stream reads the server's response to BASE_BACKUP. Call begin, then next and Read for each archive and for the
// manifest, then end. Up to version 14, the server sends each archive in a separate COPY. From version 15 on, it sends
// a single COPY in which the first byte of each message gives its type.
//
// A stream is not safe for concurrent use.
type stream struct {
	messages   messageReader
	singleCopy bool // the protocol of version 15 and later
	logger     zerolog.Logger

	tablespaces []tablespace
	archives    int                     // number of archives started
	inContent   bool                    // next has started an archive or manifest that is not fully read
	data        []byte                  // unread part of the current message
	pending     pgproto3.BackendMessage // the message that terminated the last content; consumed by next
	warnings    int
}

// begin reads the response up to the first archive and returns the backup's start position.
func (s *stream) begin() (position, error) {
	start, err := s.readPosition()
	if err != nil {
		return position{}, err
	}
	rows, err := s.readRows()
	if err != nil {
		return position{}, err
	}
	for _, row := range rows {
		t, err := parseTablespace(row)
		if err != nil {
			return position{}, err
		}
		s.tablespaces = append(s.tablespaces, t)
	}
	if len(s.tablespaces) == 0 {
		return position{}, errors.New("the server announced no data directory")
	}
	if !s.singleCopy {
		return start, nil
	}
	return start, s.beginCopy()
}

// next skips the rest of the current content and advances to the next. For an archive it also returns the tablespace.
func (s *stream) next() (contentKind, tablespace, error) {
	if s.inContent {
		if _, err := io.Copy(io.Discard, s); err != nil {
			return contentEnd, tablespace{}, err
		}
	}
	pending := s.pending
	s.pending, s.inContent = nil, false
	if !s.singleCopy {
		return s.nextCopy()
	}
	switch m := pending.(type) {
	case *pgproto3.CopyDone:
		return contentEnd, tablespace{}, nil
	case *pgproto3.CopyData:
		s.inContent = true
		// The message begins the manifest ('m') or a new archive ('n').
		if m.Data[0] == 'm' {
			return contentManifest, tablespace{}, nil
		}
		t, err := s.announced(m.Data[1:])
		return contentArchive, t, err
	}
	return contentEnd, tablespace{}, unexpected(pending, "an archive")
}

// nextCopy implements next for versions that use a separate COPY for each content: first the archives in the announced
// order, then the manifest.
func (s *stream) nextCopy() (contentKind, tablespace, error) {
	if s.archives > len(s.tablespaces) {
		return contentEnd, tablespace{}, nil
	}
	if err := s.beginCopy(); err != nil {
		return contentEnd, tablespace{}, err
	}
	s.archives++
	if s.archives > len(s.tablespaces) {
		return contentManifest, tablespace{}, nil
	}
	return contentArchive, s.tablespaces[s.archives-1], nil
}

// announced returns the tablespace of a new archive. The message contains the archive name and the tablespace location,
// each NUL-terminated. Both must match the tablespace list that the server sent earlier.
func (s *stream) announced(text []byte) (tablespace, error) {
	name, rest, hasName := bytes.Cut(text, []byte{0})
	location, _, hasLocation := bytes.Cut(rest, []byte{0})
	if !hasName || !hasLocation || s.archives >= len(s.tablespaces) {
		return tablespace{}, fmt.Errorf("the server sent an archive that it had not announced: %q", text)
	}
	t := s.tablespaces[s.archives]
	s.archives++
	want := "base.tar"
	if t.oid != 0 {
		want = strconv.FormatUint(uint64(t.oid), 10) + ".tar"
	}
	if string(name) != want || string(location) != t.location {
		return tablespace{}, fmt.Errorf("the server sent archive %q of %q instead of %q of %q", name, location, want, t.location)
	}
	return t, nil
}

// Read reads the current content. It returns io.EOF at its end.
func (s *stream) Read(p []byte) (int, error) {
	for len(s.data) == 0 {
		if err := s.fill(); err != nil {
			return 0, err
		}
	}
	n := copy(p, s.data)
	s.data = s.data[n:]
	return n, nil
}

// fill reads one message, and sets s.data if it has any content. It returns io.EOF at the end of the current content.
func (s *stream) fill() error {
	if s.pending != nil {
		return io.EOF
	}
	m, err := s.receive()
	if err != nil {
		return err
	}
	switch m := m.(type) {
	case *pgproto3.CopyDone:
		s.pending = m
		return io.EOF
	case *pgproto3.CopyData:
		if !s.singleCopy {
			s.data = m.Data
			return nil
		}
		return s.readTagged(m)
	}
	return unexpected(m, "backup data")
}

// readTagged handles a message whose first byte gives its type. An unknown type is an error, because it could be backup
// content from a later version.
func (s *stream) readTagged(m *pgproto3.CopyData) error {
	if len(m.Data) == 0 {
		return errors.New("the server sent an empty message")
	}
	switch m.Data[0] {
	case 'd':
		s.data = m.Data[1:]
	case 'p': // server progress; progressReader is more accurate
	case 'n', 'm':
		// A new archive or the manifest begins. The message is copied, because next handles it later.
		s.pending = &pgproto3.CopyData{Data: bytes.Clone(m.Data)}
		return io.EOF
	default:
		return fmt.Errorf("the server sent a message of unknown kind %q; update ram", m.Data[0])
	}
	return nil
}

// end reads the rest of the response and returns the backup's end position.
func (s *stream) end() (position, error) {
	stop, err := s.readPosition()
	if err != nil {
		return position{}, err
	}
	for {
		m, err := s.receive()
		if err != nil {
			return position{}, err
		}
		switch m.(type) {
		case *pgproto3.CommandComplete:
		case *pgproto3.ReadyForQuery:
			return stop, nil
		default:
			return position{}, unexpected(m, "the end of the backup")
		}
	}
}
