package console

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/jackc/pgx/v5/pgtype"
)

// query runs the statements of a Query message, up to the first one that fails.
func (c *session) query(ctx context.Context, text string) error {
	statements, err := parse(text)
	if err != nil {
		return err
	}
	if len(statements) == 0 {
		c.client.Send(&pgproto3.EmptyQueryResponse{})
	}
	for _, s := range statements {
		c.describe(s)
		if err := c.execute(ctx, s); err != nil {
			return err
		}
	}
	return nil
}

// describe sends the columns of a statement, if it has any.
func (c *session) describe(s statement) {
	columns := s.columnsOf()
	if columns == nil {
		return
	}
	fields := make([]pgproto3.FieldDescription, len(columns))
	for i, column := range columns {
		fields[i] = pgproto3.FieldDescription{
			Name: []byte(column.name), DataTypeOID: column.oid, DataTypeSize: sizes[column.oid],
			TypeModifier: -1, Format: pgtype.TextFormatCode,
		}
	}
	c.client.Send(&pgproto3.RowDescription{Fields: fields})
}

// sizes are the sizes of the types of columns (pg_type.typlen).
var sizes = map[uint32]int16{
	pgtype.TextOID: -1, pgtype.JSONOID: -1, pgtype.Int8OID: 8,
	pgtype.Float8OID: 8, pgtype.BoolOID: 1, pgtype.TimestamptzOID: 8,
}

// execute runs a statement and sends its rows.
func (c *session) execute(ctx context.Context, s statement) error {
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	rows, err := s.run(ctx, c.cluster)
	if err != nil {
		return err
	}
	for _, row := range rows {
		values, err := c.encodeRow(s.columnsOf(), row)
		if err != nil {
			return err
		}
		c.client.Send(&pgproto3.DataRow{Values: values})
	}
	c.finish(s)
	return c.flush() // so that the results of many statements do not accumulate in memory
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

// encodeRow returns the values of a row in PostgreSQL's text format.
func (c *session) encodeRow(columns []column, row []any) ([][]byte, error) {
	values := make([][]byte, len(row))
	for i, value := range row {
		switch v := value.(type) {
		case nil:
		case string:
			values[i] = []byte(c.encode(v))
		case time.Time: // pgtype writes the time zone as Z, unlike PostgreSQL
			values[i] = []byte(v.UTC().Format("2006-01-02 15:04:05.999999-07"))
		default:
			encoded, err := c.types.Encode(columns[i].oid, pgtype.TextFormatCode, value, nil)
			if err != nil {
				return nil, fmt.Errorf("column %s: %w", columns[i].name, err)
			}
			values[i] = encoded
		}
	}
	return values, nil
}
