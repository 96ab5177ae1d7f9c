package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"hash"
	"io"
	"strings"

	"filippo.io/age"
)

// reader decrypts, decompresses and verifies an object. It returns only verified content.
type reader struct {
	r      *Repository
	object string
	source *source
	ext    string // compression extension

	compressed io.Reader
	decoder    decoder
	frame      *bytes.Buffer // the last frame, with its header
	chunk      []byte        // the content of the frame
	rest       []byte        // the part of chunk that Read has not returned yet
	err        error         // returned once rest is empty; io.EOF at the end of a valid object

	size               int64
	plainCRC, frameCRC hash.Hash32
}

// source reads a stored object and saves any read error, so that explain can distinguish I/O errors from corruption.
type source struct {
	io.ReadCloser
	err error
}

func (s *source) Read(p []byte) (int, error) {
	n, err := s.ReadCloser.Read(p)
	if err != nil && err != io.EOF {
		s.err = err
	}
	return n, err
}

// newReader returns a reader whose Close also closes stored. On error, stored remains open.
func newReader(ctx context.Context, r *Repository, stored io.ReadCloser, object string, allowUnauthenticated bool) (_ *reader, err error) {
	reader := &reader{r: r, object: object, source: &source{ReadCloser: stored}, plainCRC: newCRC(), frameCRC: newCRC()}
	reader.ext = compressionExt(object)
	reader.compressed, err = reader.decrypt(ctx, allowUnauthenticated)
	if err != nil {
		return nil, err
	}
	reader.decoder, err = r.decoders.get(reader.ext)
	if err != nil {
		return nil, fmt.Errorf("object %s: %w", object, err)
	}
	reader.frame = r.codec.frames.Get().(*bytes.Buffer)
	reader.chunk = *r.codec.chunks.Get().(*[]byte)
	return reader, nil
}

// decrypt returns the compressed stream, which is authenticated if the repository has a key. If allowUnauthenticated is
// set, a missing MAC is accepted.
func (r *reader) decrypt(ctx context.Context, allowUnauthenticated bool) (io.Reader, error) {
	identity, err := r.r.identityFor(ctx, r.object, allowUnauthenticated)
	if identity == nil {
		// The object is not encrypted, or err is the reason why it must not be read.
		return r.source, err
	}
	compressed, err := age.Decrypt(r.source, identity)
	if err == nil {
		return compressed, nil
	}
	// After an I/O error, a complaint about the key would be misleading.
	if keyErr := r.r.keyError(r.object, err); keyErr != nil && r.source.err == nil {
		return nil, keyErr
	}
	return nil, r.explain(err)
}

// identityFor returns the identity that decrypts and authenticates an object, or nil if the object is not encrypted. It
// returns an error if the object is encrypted and there is no key, or if it is unencrypted and must not be read.
func (r *Repository) identityFor(ctx context.Context, object string, allowUnauthenticated bool) (age.Identity, error) {
	encrypted := strings.HasSuffix(object, ageExt)
	// Anyone with write access could store an unencrypted object, so a repository with a key rejects it.
	if !encrypted && r.key.recipient != nil && !allowUnauthenticated {
		return nil, fmt.Errorf("object %s: %w", object, errNotEncrypted)
	}
	if !encrypted {
		return nil, nil
	}
	if len(r.key.identities) == 0 {
		return nil, fmt.Errorf("object %s: %w: it is encrypted, but the repository has no key_file; "+
			"set encryption { key_file } to the key file that it was written with", object, ErrKey)
	}
	origin, err := r.origin(ctx, object)
	if err != nil {
		return nil, err
	}
	return authenticIdentity{keys: r.key, origin: origin, allowUnauthenticated: allowUnauthenticated}, nil
}

// keyError explains a decryption error that concerns the key or the MAC. It returns nil for any other.
func (r *Repository) keyError(object string, err error) error {
	if errors.Is(err, ErrUnauthenticated) {
		return fmt.Errorf("object %s: %w", object, err)
	}
	if _, noMatch := errors.AsType[*age.NoIdentityMatchError](err); noMatch {
		return fmt.Errorf("object %s: %w: it was encrypted with a key that is not in %s, "+
			"or its first bytes are damaged; add the key that it was written with to that file", object, ErrKey, r.key.file)
	}
	return nil
}

// explain returns the source's read error if there was one, and otherwise wraps err in ErrDamaged.
func (r *reader) explain(err error) error {
	if r.source.err != nil {
		return r.source.err
	}
	return fmt.Errorf("object %s: %w: %w", r.object, ErrDamaged, err)
}

func (r *reader) Read(p []byte) (int, error) {
	if len(p) == 0 {
		return 0, nil
	}
	for len(r.rest) == 0 && r.err == nil {
		r.err = r.next()
	}
	if len(r.rest) == 0 {
		return 0, r.err
	}
	n := copy(p, r.rest)
	r.rest = r.rest[n:]
	return n, nil
}

// next reads and verifies a frame. It returns io.EOF after the last one. Each frame begins with a header of
// skippableHead bytes that holds its length. The last one is the end mark, which has the size and the CRCs of the whole
// object.
func (r *reader) next() error {
	r.frame.Reset()
	if err := r.readFrame(skippableHead); err != nil {
		return err
	}
	size, mark, err := parseHead(r.frame.Bytes())
	if err != nil {
		return r.explain(err)
	}
	if err := r.readFrame(size); err != nil {
		return err
	}
	if mark {
		return r.checkEnd()
	}
	r.chunk, err = r.decoder(r.chunk[:0], r.frame.Bytes())
	if err != nil {
		return r.explain(err)
	}
	r.frameCRC.Write(r.frame.Bytes())
	r.plainCRC.Write(r.chunk)
	r.size += int64(len(r.chunk))
	r.rest = r.chunk
	return nil
}

// readFrame adds n bytes to the frame.
func (r *reader) readFrame(n int) error {
	_, err := io.CopyN(r.frame, r.compressed, int64(n))
	if err == io.EOF {
		err = errors.New("it is truncated")
	}
	if err != nil {
		return r.explain(err)
	}
	return nil
}

// checkEnd returns io.EOF if the end mark matches the content and nothing follows it.
func (r *reader) checkEnd() error {
	expected := endMark{plain: r.size, plainCRC: r.plainCRC.Sum32(), streamCRC: r.frameCRC.Sum32()}
	if !bytes.Equal(r.frame.Bytes(), expected.encode()) {
		return r.explain(errors.New("its end mark does not match its content"))
	}
	var more [1]byte
	switch n, err := io.ReadFull(r.compressed, more[:]); {
	case n > 0:
		return r.explain(errors.New("there is data after its end mark"))
	case err != io.EOF:
		return r.explain(err)
	}
	return io.EOF
}

// Close implements io.Closer. It may be called before the end of the object.
func (r *reader) Close() error {
	if r.decoder != nil {
		r.r.decoders.put(r.ext, r.decoder)
		r.r.codec.frames.Put(r.frame)
		r.chunk = r.chunk[:0]
		r.r.codec.chunks.Put(&r.chunk)
		r.decoder = nil
		r.rest = nil
		r.err = fmt.Errorf("object %s: read after Close", r.object)
	}
	return r.source.Close()
}
