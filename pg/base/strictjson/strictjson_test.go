package strictjson

import (
	"errors"
	"strings"
	"testing"
)

type outer struct {
	A     int `json:"a"`
	Inner struct {
		B int `json:"b"`
	} `json:"inner"`
}

func TestDamageIsDistinguishedFromUnknownFields(t *testing.T) {
	for text, want := range map[string]error{
		`{"a":1}` + "\n":          nil,
		`{"new":1,"a":1}`:         ErrNewer,
		`{"inner":{"c":1},"a":1}`: ErrNewer,
		``:                        ErrDamaged,
		"\x00\x00":                ErrDamaged,
		`{"a":1`:                  ErrDamaged,
		`{"a":1}{}`:               ErrDamaged,
		`{"a":1}}`:                ErrDamaged,
		`{"new":1,"a":"1"}`:       ErrDamaged,
	} {
		var v outer
		if err := Decode([]byte(text), &v); !errors.Is(err, want) || want != ErrDamaged && v.A != 1 {
			t.Errorf("%q: decoded %+v, %v; want %v", text, v, err, want)
		}
		ignored, err := DecodeMessage([]byte(text), &v)
		if (ignored != "") != (want == ErrNewer) || (err != nil) != (want == ErrDamaged) {
			t.Errorf("%q as a message: ignored %q, %v", text, ignored, err)
		}
	}
}

func TestErrorsOfFilesEndWithTheNextAction(t *testing.T) {
	for text, want := range map[string]string{
		`{"new":1}`: `(unknown field "new"): install that version on this host again`,
		`{`:         ": delete it",
	} {
		err := DecodeFile("x.json", []byte(text), &outer{}, "delete it")
		if err == nil || !strings.HasPrefix(err.Error(), "x.json ") || !strings.HasSuffix(err.Error(), want) {
			t.Errorf("%q: %v", text, err)
		}
	}
}
