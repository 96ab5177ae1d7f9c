package console

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/jackc/pgx/v5/pgtype"
)

// extended handles a message of the extended query protocol.
//
// See https://www.postgresql.org/docs/current/protocol-flow.html.
func (c *session) extended(ctx context.Context, message pgproto3.FrontendMessage) error {
	switch message := message.(type) {
	case *pgproto3.Parse:
		return c.prepare(message)
	case *pgproto3.Bind:
		return c.bind(message)
	case *pgproto3.Describe:
		if message.ObjectType == 'S' {
			s, err := find(c.statements, "prepared statement", message.Name)
			if err == nil {
				c.client.Send(&pgproto3.ParameterDescription{})
				c.describe(s, make([]int16, len(s.columnsOf())), true)
			}
			return err
		}
		p, err := find(c.portals, "portal", message.Name)
		if err == nil {
			c.describe(p.statement, p.formats, true)
		}
		return err
	case *pgproto3.Execute:
		p, err := find(c.portals, "portal", message.Portal)
		if err != nil {
			return err
		}
		return c.execute(ctx, p, int(message.MaxRows))
	case *pgproto3.Close:
		if message.ObjectType == 'S' {
			delete(c.statements, message.Name)
		} else {
			delete(c.portals, message.Name)
		}
		c.client.Send(&pgproto3.CloseComplete{})
		return nil
	case *pgproto3.Flush:
		return nil // every response is flushed immediately
	}
	return &sqlError{notSupported, fmt.Sprintf("ramd's console does not support %T", message), helpHint}
}

func find[T any](all map[string]T, what, name string) (T, error) {
	found, ok := all[name]
	if !ok {
		return found, &sqlError{"26000", fmt.Sprintf("there is no %s %q", what, shorten(name)), ""}
	}
	return found, nil
}

func (c *session) prepare(message *pgproto3.Parse) error {
	parsed, err := parse(message.Query)
	if err != nil {
		return err
	}
	if len(parsed) > 1 {
		return &sqlError{syntaxError, "cannot insert multiple commands into a prepared statement", ""}
	}
	if _, replaced := c.statements[message.Name]; !replaced && len(c.statements) >= maxPrepared {
		return &sqlError{tooManyObjects, "too many prepared statements", "Close some of them."}
	}
	c.statements[message.Name] = statement{} // an empty query
	if len(parsed) > 0 {
		c.statements[message.Name] = parsed[0]
	}
	c.client.Send(&pgproto3.ParseComplete{})
	return nil
}

func (c *session) bind(message *pgproto3.Bind) error {
	s, err := find(c.statements, "prepared statement", message.PreparedStatement)
	if err != nil {
		return err
	}
	if len(message.Parameters) > 0 {
		return &sqlError{protocolError, "statements of ramd's console have no parameters", ""}
	}
	p := &portal{statement: s, formats: make([]int16, len(s.columnsOf()))}
	switch given := message.ResultFormatCodes; len(given) {
	case 0:
	case 1:
		for i := range p.formats {
			p.formats[i] = given[0]
		}
	case len(p.formats):
		copy(p.formats, given)
	default:
		return &sqlError{protocolError, fmt.Sprintf("there are %d result formats for %d columns", len(given), len(p.formats)), ""}
	}
	for _, format := range p.formats {
		if format != pgtype.TextFormatCode && format != pgtype.BinaryFormatCode {
			return &sqlError{protocolError, fmt.Sprintf("unknown result format %d", format), ""}
		}
	}
	if _, replaced := c.portals[message.DestinationPortal]; !replaced && len(c.portals) >= maxPrepared {
		return &sqlError{tooManyObjects, "too many portals", "Close some of them."}
	}
	c.portals[message.DestinationPortal] = p
	c.client.Send(&pgproto3.BindComplete{})
	return nil
}

// describe sends the columns of a statement. The simple protocol has no message for a statement without columns.
func (c *session) describe(s statement, formats []int16, extended bool) {
	columns := s.columnsOf()
	if columns == nil {
		if extended {
			c.client.Send(&pgproto3.NoData{})
		}
		return
	}
	fields := make([]pgproto3.FieldDescription, len(columns))
	for i, column := range columns {
		fields[i] = pgproto3.FieldDescription{
			Name: []byte(column.name), DataTypeOID: column.oid, DataTypeSize: sizes[column.oid],
			TypeModifier: -1, Format: formats[i],
		}
	}
	c.client.Send(&pgproto3.RowDescription{Fields: fields})
}

// sizes are the sizes of the types of columns (pg_type.typlen).
var sizes = map[uint32]int16{
	pgtype.TextOID: -1, pgtype.JSONOID: -1, pgtype.Int8OID: 8,
	pgtype.Float8OID: 8, pgtype.BoolOID: 1, pgtype.TimestamptzOID: 8,
}

// execute sends the rows of a statement. A maxRows of zero means no limit.
func (c *session) execute(ctx context.Context, p *portal, maxRows int) error {
	if p.tag == "" {
		c.client.Send(&pgproto3.EmptyQueryResponse{})
		return nil
	}
	if !p.ran {
		ctx, cancel := context.WithTimeout(ctx, p.timeout)
		defer cancel()
		rows, err := p.run(ctx, c.cluster)
		if err != nil {
			return err
		}
		p.rows, p.ran = rows, true
	}
	batch := p.rows
	if maxRows > 0 && maxRows < len(batch) {
		batch = batch[:maxRows]
	}
	for _, row := range batch {
		values, err := c.encodeRow(p.columnsOf(), p.formats, row)
		if err != nil {
			return err
		}
		c.client.Send(&pgproto3.DataRow{Values: values})
	}
	if p.rows = p.rows[len(batch):]; len(p.rows) > 0 {
		c.client.Send(&pgproto3.PortalSuspended{})
		return c.flush()
	}
	c.finish(p.statement)
	return c.flush() // so that responses to pipelined statements do not accumulate in memory
}

// finish sends CommandComplete and applies the statement's effect on the session.
func (c *session) finish(s statement) {
	if s.encoding != "" {
		c.setEncoding(s.encoding)
	}
	tag := s.tag
	if tag == "COMMIT" && c.transaction == failed {
		tag = "ROLLBACK" // as in PostgreSQL
	}
	if s.transaction != 0 {
		c.transaction = s.transaction
	}
	c.client.Send(&pgproto3.CommandComplete{CommandTag: []byte(tag)})
}

func (c *session) encodeRow(columns []column, formats []int16, row []any) ([][]byte, error) {
	values := make([][]byte, len(row))
	for i, value := range row {
		switch v := value.(type) {
		case nil:
			continue
		case string:
			values[i] = []byte(c.encode(v))
			continue
		case time.Time:
			if formats[i] == pgtype.TextFormatCode { // pgtype writes the time zone as Z, which Java drivers cannot parse
				values[i] = []byte(v.UTC().Format("2006-01-02 15:04:05.999999-07"))
				continue
			}
			value = v.UTC()
		}
		encoded, err := c.types.Encode(columns[i].oid, formats[i], value, nil)
		if err != nil {
			return nil, fmt.Errorf("column %s: %w", columns[i].name, err)
		}
		values[i] = encoded
	}
	return values, nil
}
