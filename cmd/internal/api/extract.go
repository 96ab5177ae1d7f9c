package api

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strconv"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

// ExtractRequest recovers one table, schema or database as it was at a point in time.
type ExtractRequest struct {
	// Table and Schema are names in SQL syntax, and are mutually exclusive. A table without a schema is in schema
	// public. If both are empty, the whole database is extracted.
	Table  string `json:"table,omitempty" audit:"table"`
	Schema string `json:"schema,omitempty" audit:"schema"`
	// Database is a name without quotes. For a table or schema it defaults to the spec's only database apart from
	// postgres, or to postgres if the spec has no other.
	Database string `json:"database,omitempty" audit:"database"`
	// As is the name of the new object, in the same syntax. It defaults to the original name followed by _restored.
	As string `json:"as,omitempty" audit:"as"`
	// Dump writes a dump for download instead of loading the object.
	Dump bool `json:"dump,omitempty"`
	// TrustOwners is required to load a whole database, because that runs code of its objects' owners as a superuser.
	TrustOwners bool `json:"trust_owners,omitempty"`
	// Repository, Backup and Target are as in RestoreRequest.
	Repository string               `json:"repository,omitempty"`
	Backup     string               `json:"backup,omitempty"`
	Target     state.RecoveryTarget `json:"target,omitzero"`
	// Node is where the backup is recovered. If it is empty, ram prefers a standby.
	Node string `json:"node,omitempty"`
	// DiskLimit limits the scratch directory. Zero means half of the node's free space.
	DiskLimit pg.Bytes `json:"disk_limit,omitempty"`
	// DryRun only returns the plan.
	DryRun bool   `json:"dry_run,omitempty" audit:"dry run"`
	By     string `json:"by,omitempty"`
}

// ExtractResponse is the plan of an extraction.
type ExtractResponse struct {
	// Job has the ID of the operation, or none in a dry run.
	Job    state.Job  `json:"job"`
	Backup BackupInfo `json:"backup"`
	// Download is the stored size of the backup. DownloadWAL estimates the bytes that are read from the WAL archive.
	Download    pg.Bytes `json:"download"`
	DownloadWAL pg.Bytes `json:"download_wal"`
	// Size is the disk space of the whole backup, which a node without FUSE restores. With or without FUSE, replay needs
	// space for every page that it changes.
	Size     pg.Bytes `json:"size"`
	Warnings []string `json:"warnings,omitempty"`
}

// Names returns the name of the object to extract and the name of the object to create. For a dump, the second name is
// zero. database is the default for r.Database. Names returns an error if the fields contradict each other or a name is
// invalid.
func (r ExtractRequest) Names(database string) (object, as pg.ObjectName, err error) {
	switch {
	case r.Table == "" && r.Schema == "" && r.Database == "":
		return object, as, errors.New("specify --table, --schema or --database")
	case r.Table != "" && r.Schema != "":
		return object, as, errors.New("--table and --schema cannot be combined: write --table SCHEMA.TABLE")
	case r.Dump && r.As != "":
		return object, as, errors.New("--as and --file cannot be combined: a dump has the original names")
	}
	object = pg.ObjectName{Database: cmp.Or(r.Database, database), Schema: "public"}
	if object, err = r.rename(object, cmp.Or(r.Table, r.Schema, r.Database)); err != nil || r.Dump {
		return object, as, err
	}
	if object.IsDatabase() && !r.TrustOwners {
		return object, as, errors.New("loading a whole database runs code that the owners of its objects control, " +
			"as a superuser: add --trust-owners if that is acceptable, or use --schema or --file")
	}
	if r.As != "" {
		as, err = r.rename(object, r.As)
		return object, as, err
	}
	as = object
	*as.Innermost() += "_restored"
	if len(*as.Innermost()) > pg.MaxNameBytes {
		err = fmt.Errorf("the name of %s is longer than %d bytes: choose one with --as", as, pg.MaxNameBytes)
	}
	return object, as, err
}

// rename parses text as the name of a table, schema or database, whichever the request extracts. Qualifiers that text
// omits are copied from the argument from.
func (r ExtractRequest) rename(from pg.ObjectName, text string) (to pg.ObjectName, err error) {
	names := []string{text}
	if r.Table != "" || r.Schema != "" {
		if names, err = pg.ParseIdentifiers(text); err != nil {
			return to, err
		}
	}
	switch {
	case r.Table != "" && len(names) == 2:
		to = pg.ObjectName{Database: from.Database, Schema: names[0], Table: names[1]}
	case len(names) > 1:
		return to, fmt.Errorf("%q has too many parts: name the database with --database", text)
	case r.Table != "":
		to = pg.ObjectName{Database: from.Database, Schema: from.Schema, Table: names[0]}
	case r.Schema != "":
		to = pg.ObjectName{Database: from.Database, Schema: names[0]}
	default:
		to = pg.ObjectName{Database: text}
	}
	if max(len(to.Database), len(to.Schema), len(to.Table)) > pg.MaxNameBytes {
		err = fmt.Errorf("a name in %s is longer than PostgreSQL's limit of %d bytes", to, pg.MaxNameBytes)
	}
	return to, err
}

// DumpRequest identifies a position in the dump of an extraction.
type DumpRequest struct {
	Operation uint64 `json:"operation"`
	// Offset is in bytes.
	Offset int64 `json:"offset,omitempty"`
}

// DumpChunk is a part of a dump. The job's result contains the size and the SHA-256 digest of the whole dump.
type DumpChunk struct {
	// Content has at most MaxDumpChunk bytes. It is empty at the end of the dump.
	Content []byte `json:"content"`
}

// MaxDumpChunk is the maximum size of a DumpChunk in bytes. After base64 encoding, a chunk still fits in a response
// from one ramd to another.
const MaxDumpChunk = 8 << 20

// DeleteDumpRequest deletes the dump of an extraction.
type DeleteDumpRequest struct {
	Operation uint64 `json:"operation"`
	By        string `json:"by,omitempty"`
}

func readDump(s ExtractService, r *http.Request) (DumpChunk, error) {
	job, err := pathNumber(r)
	if err != nil {
		return DumpChunk{}, err
	}
	offset, err := queryNumber(r.URL.Query(), "offset", 63, 0)
	if err != nil {
		return DumpChunk{}, err
	}
	return s.ReadDump(r.Context(), DumpRequest{Operation: job, Offset: int64(offset)})
}

// ReadDump returns the part of an extraction's dump that begins at an offset in bytes.
func (c *Client) ReadDump(ctx context.Context, job, offset uint64) (DumpChunk, error) {
	query := url.Values{"offset": {strconv.FormatUint(offset, 10)}}
	return dumpRoute.call(ctx, c, query, strconv.FormatUint(job, 10))
}
