package backup

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"

	"filippo.io/age"

	"github.com/ramhq/ram/pg/backup/objstore"
)

// Frame is the position of a frame, with its header, in the compressed and unencrypted content of an object.
type Frame struct {
	Offset int64
	Size   int64
}

func (f Frame) end() int64 { return f.Offset + f.Size }

// maxGap is the largest gap between two frames, in bytes, that is downloaded to save a request.
const maxGap = 64 << 10

// An encrypted object consists of a header and of chunks that each carry a tag. See https://age-encryption.org/v1.
const (
	ageChunk = 64 << 10
	ageTag   = 16
	// ageHeaderRead is the size of the first request. It covers the header with any supported type of key.
	ageHeaderRead = 4 << 10
)

// nextSpan returns the range that one request reads, and the number of leading frames that it contains.
func nextSpan(frames []Frame) (span Frame, n int) {
	for n = 1; n < len(frames) && frames[n].Offset-frames[n-1].end() <= maxGap; {
		n++
	}
	return Frame{Offset: frames[0].Offset, Size: frames[n-1].end() - frames[0].Offset}, n
}

// ReadFrames downloads, authenticates and verifies some frames of an object. For every frame, it calls each with the
// frame's index in frames and with its content. The content is valid only during the call. The frames must be in
// ascending order. The errors are those of Read, except that a missing object results in ErrDamaged.
func (r *Repository) ReadFrames(ctx context.Context, object Stored, frames []Frame, each func(int, []byte) error) error {
	if err := validObject(object.Object); err != nil {
		return err
	}
	ranges := &rangeReader{ctx: ctx, r: r, object: object}
	defer ranges.close()
	compressed, err := ranges.decrypt()
	if err != nil {
		return err
	}
	ext := compressionExt(object.Object)
	decoder, err := r.decoders.get(ext)
	if err != nil {
		return fmt.Errorf("object %s: %w", object.Object, err)
	}
	defer r.decoders.put(ext, decoder)
	buffer, content := r.codec.frames.Get().(*bytes.Buffer), r.codec.chunks.Get().(*[]byte)
	defer r.codec.frames.Put(buffer)
	defer r.codec.chunks.Put(content)
	from := bufio.NewReaderSize(nil, 2*ageChunk)
	// Each span of n nearby frames takes one request. at is the position of from, so that gaps can be skipped.
	for next := 0; next < len(frames); {
		span, n := nextSpan(frames[next:])
		ranges.expect(span.end())
		from.Reset(io.NewSectionReader(compressed, span.Offset, span.Size))
		for at := span.Offset; n > 0; at, next, n = frames[next].end(), next+1, n-1 {
			var plain []byte
			err := readFrameAfter(from, frames[next].Offset-at, frames[next].Size, buffer)
			if err != nil {
				return ranges.explain(err)
			}
			plain, err = decoder((*content)[:0], buffer.Bytes())
			if err != nil {
				return ranges.explain(err)
			}
			if err := each(next, plain); err != nil {
				return err
			}
		}
	}
	return nil
}

// readFrameAfter skips a gap and reads a frame of a known size into buffer.
func readFrameAfter(from *bufio.Reader, gap, size int64, buffer *bytes.Buffer) error {
	if size <= skippableHead || size > maxFrame {
		return errNoFrame
	}
	if _, err := from.Discard(int(gap)); err != nil {
		return err
	}
	buffer.Reset()
	if _, err := io.CopyN(buffer, from, size); err != nil {
		return err
	}
	if rest, mark, err := parseHead(buffer.Bytes()); err != nil || mark || int64(skippableHead+rest) != size {
		return errNoFrame
	}
	return nil
}

// rangeReader reads the stored bytes of an object. Consecutive reads within the range set by expect share one request.
// It is not safe for concurrent use.
type rangeReader struct {
	ctx    context.Context
	r      *Repository
	object Stored
	header int64 // stored bytes before the first encrypted chunk; zero if the object is not encrypted
	limit  int64 // the end of the next request

	body    io.ReadCloser
	at, end int64 // the range that body has not returned yet
	err     error // the store's error, if any
}

// decrypt returns the compressed content, which is authenticated if the repository has a key.
func (s *rangeReader) decrypt() (io.ReaderAt, error) {
	identity, err := s.r.identityFor(s.ctx, s.object.Object, s.r.allowUnauthenticated)
	if identity == nil {
		// The object is not encrypted, or err is the reason why it must not be read.
		return s, err
	}
	s.limit = ageHeaderRead
	stored := &headerReader{rangeReader: s, cached: s.r.headers.get(s.object), recorded: map[Frame][]byte{}}
	compressed, size, err := age.DecryptReaderAt(stored, s.object.Size, identity)
	if err != nil {
		// keyError is nil unless the key or the MAC is at fault. After a failed request, that would be misleading.
		if keyErr := s.r.keyError(s.object.Object, err); keyErr != nil && s.err == nil {
			return nil, keyErr
		}
		return nil, s.explain(err)
	}
	// Only authenticated bytes are cached, so that a faulty response does not outlast its request.
	if stored.cached == nil {
		s.r.headers.put(s.object, stored.recorded)
	}
	stored.recorded = nil
	// The header is what remains of the stored size without the content and the tag of each chunk.
	s.header = s.object.Size - size - (size+ageChunk-1)/ageChunk*ageTag
	return compressed, nil
}

// expect extends the next request to cover the compressed content up to offset end.
func (s *rangeReader) expect(end int64) {
	s.limit = end
	if s.header > 0 {
		// The object is encrypted. age decrypts only whole chunks, each of which is followed by a tag.
		chunks := (end + ageChunk - 1) / ageChunk
		s.limit = s.header + chunks*(ageChunk+ageTag)
	}
}

// ReadAt implements io.ReaderAt.
func (s *rangeReader) ReadAt(p []byte, offset int64) (int, error) {
	end := offset + int64(len(p))
	if end > s.object.Size {
		return 0, io.ErrUnexpectedEOF
	}
	continuesRequest := s.body != nil && offset == s.at && end <= s.end
	if !continuesRequest {
		s.close()
		s.at = offset
		s.end = min(max(end, s.limit), s.object.Size)
		s.body, s.err = s.r.store.open(s.ctx, s.object.Object, objstore.Range{Offset: offset, Length: s.end - offset})
		if s.err != nil {
			return 0, s.err
		}
	}
	n, err := io.ReadFull(s.body, p)
	s.at += int64(n)
	// An early end is damage to the object, and not a failure of the store.
	if err != nil && err != io.EOF && err != io.ErrUnexpectedEOF {
		s.err = err
	}
	return n, err
}

func (s *rangeReader) close() {
	if s.body != nil {
		s.body.Close()
		s.body = nil
	}
}

// explain returns the store's error if it has failed, and otherwise wraps err in ErrDamaged. An object that is missing
// or truncated is damaged too, because a backup refers to it.
func (s *rangeReader) explain(err error) error {
	switch {
	case errors.Is(s.err, ErrNotFound):
		return fmt.Errorf("%w: %w", ErrDamaged, s.err)
	case s.err != nil && !s.truncated():
		return s.err
	case s.err != nil, errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		err = errors.New("it is truncated")
	}
	return fmt.Errorf("object %s: %w: %w", s.object.Object, ErrDamaged, err)
}

// truncated reports whether the object is shorter than its recorded size. That would explain a failed request, because
// stores reject a range that begins after the end of the object.
func (s *rangeReader) truncated() bool {
	listed, err := listStored(WithoutRetry(s.ctx), s.r.store, s.object.Object)
	return err == nil && len(listed) == 1 && listed[0].Size < s.object.Size
}
