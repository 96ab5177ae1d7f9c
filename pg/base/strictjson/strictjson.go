// Package strictjson decodes the JSON that ram itself has written, possibly in another version. Unlike encoding/json,
// it reports unknown fields, and distinguishes them from damage.
//
// A type that is decoded with this package never loses a field, and its fields never change their types. An unknown
// field therefore means that a newer version wrote the text.
package strictjson

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
)

var (
	// ErrDamaged is wrapped by the error for text that is not JSON, or has a value of the wrong type.
	ErrDamaged = errors.New("damaged")
	// ErrNewer is wrapped by the error for text with an unknown field.
	ErrNewer = errors.New("written by a newer version of ram")
)

// Error is the error of Decode.
type Error struct {
	// Kind is ErrDamaged or ErrNewer.
	Kind error
	// Cause is the error of encoding/json.
	Cause error
}

// Error returns the kind, followed by the cause in parentheses.
func (e *Error) Error() string {
	return fmt.Sprintf("%s (%s)", e.Kind, strings.TrimPrefix(e.Cause.Error(), "json: "))
}

// Unwrap returns the kind and the cause.
func (e *Error) Unwrap() []error { return []error{e.Kind, e.Cause} }

// Decode decodes one JSON value into v. Its error is an *Error. After ErrNewer, v has all known fields. After
// ErrDamaged, it must not be used.
func Decode(text []byte, v any) error {
	strict := json.NewDecoder(bytes.NewReader(text))
	strict.DisallowUnknownFields()
	unknown := strict.Decode(v)
	if unknown == nil && strict.InputOffset() == int64(len(bytes.TrimRight(text, " \t\r\n"))) {
		return nil
	}
	// encoding/json has no error type for an unknown field. This also rejects text after the value.
	if err := json.Unmarshal(text, v); err != nil {
		return &Error{Kind: ErrDamaged, Cause: err}
	}
	return &Error{Kind: ErrNewer, Cause: unknown}
}

// DecodeFile is Decode for the content of a file. The error names the file and ends with the next action, which is
// ifDamaged for ErrDamaged.
func DecodeFile(path string, text []byte, v any, ifDamaged string) error {
	switch err := Decode(text, v); {
	case errors.Is(err, ErrNewer):
		return fmt.Errorf("%s was %w: install that version on this host again", path, err)
	case err != nil:
		return fmt.Errorf("%s is %w: %s", path, err, ifDamaged)
	}
	return nil
}

// DecodeMessage is Decode for a message between ramd and a process that outlives it. Such a message must take effect
// even if the two versions differ, so an unknown field is not an error. The caller must report ignored, which describes
// that field and is empty if there is none.
func DecodeMessage(text []byte, v any) (ignored string, err error) {
	if err = Decode(text, v); errors.Is(err, ErrNewer) {
		return "a message was " + err.Error(), nil
	}
	return "", err
}
