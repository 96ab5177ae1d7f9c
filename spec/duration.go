package spec

import (
	"fmt"
	"strings"
	"time"
)

// Duration is a time.Duration that is written like "1s" in specs and in JSON.
type Duration time.Duration

// ParseDuration parses the notation of [time.ParseDuration], such as "300ms", "1s" or "1m30s", and returns an error for
// anything else.
func ParseDuration(s string) (Duration, error) {
	d, err := time.ParseDuration(s)
	if err != nil {
		return 0, fmt.Errorf("duration %q is not a number with a unit such as \"300ms\", \"1s\" or \"5m\"", s)
	}
	return Duration(d), nil
}

// Std returns d as a time.Duration.
func (d Duration) Std() time.Duration { return time.Duration(d) }

// String formats d like [time.Duration.String], but without trailing zero units: "1h" instead of "1h0m0s".
func (d Duration) String() string {
	return strings.NewReplacer("h0m0s", "h", "m0s", "m").Replace(d.Std().String())
}

// MarshalText implements encoding.TextMarshaler with [time.Duration.String].
func (d Duration) MarshalText() ([]byte, error) { return []byte(d.Std().String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler with ParseDuration.
func (d *Duration) UnmarshalText(text []byte) error {
	v, err := ParseDuration(string(text))
	if err != nil {
		return err
	}
	*d = v
	return nil
}
