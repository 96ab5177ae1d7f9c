package backup

import (
	"bytes"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/ramhq/ram/pg/backup/objstore"
	"github.com/ramhq/ram/pg/base/strictjson"
)

// formatVersion is the format version of the records that this package writes. It reads all formats from oldestFormat,
// which is that of the first release and never changes, up to formatVersion.
const (
	formatVersion = 2
	oldestFormat  = 2
)

// maxRecord limits the size of a record in bytes. The largest record is a PackList, with about 550 bytes per pack.
const maxRecord = 64 << 20

// sumLine is the prefix of a record's last member, which holds the SHA-256 of all preceding bytes. A record can
// therefore be verified manually with `head -n -2 backup.json | sha256sum`.
const sumLine = `  "sha256": "`

// macLine is the prefix of the second-to-last member, which holds the MAC of all preceding bytes. It is present only
// if the repository has a key.
const macLine = `  "hmac": "`

// encodeRecord encodes v as indented JSON with a checksum as the last member. v must encode to a non-empty JSON object.
// The code function computes the MAC, and is nil if there is no key.
func encodeRecord(v any, code func(text []byte) []byte) ([]byte, error) {
	text, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		return nil, err
	}
	text = append(bytes.TrimSuffix(text, []byte("\n}")), ",\n"...)
	if code != nil {
		text = append(text, (macLine + hex.EncodeToString(code(text)) + "\",\n")...)
	}
	sum := sha256.Sum256(text)
	return append(text, (sumLine + hex.EncodeToString(sum[:]) + "\"\n}\n")...), nil
}

// checkRecord verifies a record's checksum. It returns the text covered by the MAC, and the MAC itself. code is nil if
// the record has no MAC.
func checkRecord(text []byte) (covered, code []byte, err error) {
	at := bytes.LastIndex(text, []byte(sumLine))
	if at < 0 {
		return nil, nil, fmt.Errorf("%w: it is truncated or was changed", ErrDamaged)
	}
	sum := sha256.Sum256(text[:at])
	if string(text[at:]) != sumLine+hex.EncodeToString(sum[:])+"\"\n}\n" {
		return nil, nil, fmt.Errorf("%w: its checksum does not match", ErrDamaged)
	}
	begin := at - len(macLine) - hex.EncodedLen(sha256.Size) - len("\",\n")
	if begin < 0 || !bytes.HasPrefix(text[begin:], []byte(macLine)) {
		return text[:at], nil, nil
	}
	code, err = hex.DecodeString(string(text[begin+len(macLine) : at-len("\",\n")]))
	if err != nil {
		return nil, nil, fmt.Errorf("%w: its authentication code is malformed", ErrDamaged)
	}
	return text[:begin], code, nil
}

// decodeRecord decodes the text that checkRecord has returned. It returns ErrFormat if the record has a newer format or
// an unknown member, and ErrDamaged if it is malformed.
func decodeRecord(covered []byte, v any) error {
	// covered ends after the last member that precedes the MAC and the checksum, so close the JSON object.
	text := slices.Concat(bytes.TrimSuffix(covered, []byte(",\n")), []byte("}"))
	var head struct{ Format int }
	if err := json.Unmarshal(text, &head); err != nil {
		return fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	if head.Format > formatVersion {
		return fmt.Errorf("%w: it has format %d, but this version of ram reads formats up to %d; upgrade ram",
			ErrFormat, head.Format, formatVersion)
	}
	return DecodeJSON(text, v)
}

// DecodeJSON decodes JSON from an object. It returns ErrFormat for an unknown member, and ErrDamaged for malformed text.
func DecodeJSON(text []byte, v any) error {
	switch err := strictjson.Decode(text, v); {
	case errors.Is(err, strictjson.ErrNewer):
		return fmt.Errorf("%w; upgrade ram", rejection{err.Error(), ErrFormat})
	case err != nil:
		return rejection{err.Error(), ErrDamaged}
	}
	return nil
}

// recordAttempts is the maximum number of attempts to write a record. A write is retried if another request is creating
// the record concurrently, or if the server does not support conditional requests.
const recordAttempts = 5

// writeRecord creates or replaces a record. With ifAbsent, it returns ErrExists instead of replacing one.
func (r *Repository) writeRecord(ctx context.Context, name string, ifAbsent bool, v any) error {
	code, err := r.recordMAC(ctx, name)
	if err != nil {
		return err
	}
	text, err := encodeRecord(v, code)
	if err != nil {
		return err
	}
	if len(text) > maxRecord { // readRecord would report it as damaged
		return fmt.Errorf("object %s would have %d bytes, but the limit is %d", name, len(text), maxRecord)
	}
	for range recordAttempts {
		err = r.putRaw(ctx, name, ifAbsent, text)
		if !errors.Is(err, errConflict) && !errors.Is(err, errNoConditions) {
			return err
		}
	}
	return err
}

// putRaw stores text without compression or encryption.
func (r *Repository) putRaw(ctx context.Context, name string, ifAbsent bool, text []byte) error {
	u, err := r.store.create(ctx, name, CreateOptions{IfAbsent: ifAbsent})
	if err != nil {
		return err
	}
	defer u.abort()
	if _, err := u.Write(text); err != nil {
		return err
	}
	return u.commit()
}

// recordMAC returns the function that computes a record's MAC, or nil if the record is written without one. ram.json
// has no MAC. That file supplies the system identifier that all MACs cover, so forging it only makes the other objects
// fail authentication.
func (r *Repository) recordMAC(ctx context.Context, name string) (func(text []byte) []byte, error) {
	if r.key.recipient == nil || isOwnership(name) {
		return nil, nil
	}
	origin, err := r.origin(ctx, name)
	return func(text []byte) []byte { return origin.mac(r.key.macKeys[0], macKindRecord, text) }, err
}

// largeRecord is the size in bytes from which a record counts as large. Only one large record is held in memory at a
// time, because an attacker may have written many.
const largeRecord = 1 << 20

// readRecord reads a record and decodes it into v. If the error is ErrUnauthenticated, v still holds the decoded,
// untrusted content.
func (r *Repository) readRecord(ctx context.Context, name string, v any) error {
	f, err := r.store.open(ctx, name, objstore.Range{})
	if err != nil {
		return err
	}
	defer f.Close()
	text, err := io.ReadAll(io.LimitReader(f, largeRecord))
	if err != nil {
		return err
	}
	if len(text) == largeRecord {
		r.large.Lock()
		defer r.large.Unlock()
		rest, err := io.ReadAll(io.LimitReader(f, maxRecord-largeRecord))
		if err != nil {
			return err
		}
		text = append(text, rest...)
	}
	if err := r.decodeAuthenticated(ctx, name, text, v); err != nil {
		return fmt.Errorf("object %s in %s: %w", name, r.location, err)
	}
	return nil
}

// decodeAuthenticated checks the text of a record, decodes it into v, and then verifies its MAC.
func (r *Repository) decodeAuthenticated(ctx context.Context, name string, text []byte, v any) error {
	covered, code, err := checkRecord(text)
	if err != nil {
		return err
	}
	if err := decodeRecord(covered, v); err != nil {
		return err
	}
	return r.authenticateRecord(ctx, name, covered, code)
}

// authenticateRecord returns ErrUnauthenticated unless code is the MAC of covered under one of the keys.
func (r *Repository) authenticateRecord(ctx context.Context, name string, covered, code []byte) error {
	if r.key.recipient == nil || isOwnership(name) {
		return nil
	}
	if code == nil {
		return errNoMAC
	}
	origin, err := r.origin(ctx, name)
	if err != nil {
		return err
	}
	// The record may have been written with an earlier key.
	for _, key := range r.key.macKeys {
		if hmac.Equal(code, origin.mac(key, macKindRecord, covered)) {
			return nil
		}
	}
	return fmt.Errorf("%w: none of the keys in %s matches its authentication code: compare that file with your copy of the key. "+
		"If it is the right key, the object was written or changed without it: review write access to the "+
		"repository", ErrUnauthenticated, r.key.file)
}

// checkReplaceable returns ErrFormat if a newer version of ram has written a record, which must then be left unchanged.
// It returns nil if the record is missing or damaged. v must point to the record's type.
func (r *Repository) checkReplaceable(ctx context.Context, name string, v any) error {
	err := r.readRecord(ctx, name, v)
	if errors.Is(err, ErrNotFound) || errors.Is(err, ErrDamaged) || errors.Is(err, ErrUnauthenticated) {
		return nil
	}
	return err
}

// unreadable reports whether an error means that a record exists but cannot be read.
func unreadable(err error) bool { return errors.Is(err, ErrDamaged) || errors.Is(err, ErrFormat) }
