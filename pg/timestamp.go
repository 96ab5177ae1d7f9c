package pg

import (
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// ParseTimestamp parses a point in time in any format that PostgreSQL prints: the output of SELECT now() with every
// DateStyle, log timestamps (log_line_prefix with %t, %m or %n), JSON output, and the output of its command-line
// programs. A time without a zone is interpreted in local. If local is nil, a zone is required.
//
// It returns an error that suggests a correction if the text is malformed or ambiguous.
func ParseTimestamp(text string, local *time.Location) (time.Time, error) {
	text = strings.Join(strings.Fields(text), " ")
	if epochForm.MatchString(text) {
		return parseEpoch(text)
	}
	parts := timestampForm.FindStringSubmatch(text)
	if parts == nil {
		return time.Time{}, fmt.Errorf("%q is not a time: write one as in 2006-01-02 15:04:05+00", text)
	}
	date := parts[1]
	clock := parts[2]
	half := parts[3]
	year := parts[4]
	zone := parts[5]
	at, err := parseWallTime(strings.TrimSpace(strings.TrimSuffix(date, "T")+year), strings.Replace(clock, ",", ".", 1)+half)
	if err != nil {
		return time.Time{}, fmt.Errorf("%q is not a time: %w", text, err)
	}
	if zone == "" {
		if local == nil {
			return time.Time{}, fmt.Errorf("%q has no time zone: add the offset, as in %s+00", text, at.Format(time.DateTime))
		}
		return inLocation(text, at, local)
	}
	offset, err := zoneOffset(zone, at, local)
	if err != nil {
		return time.Time{}, fmt.Errorf("%q: %w", text, err)
	}
	return at.Add(-offset), nil
}

var (
	// epochForm is log_line_prefix's %n.
	epochForm = regexp.MustCompile(`^[0-9]{9,11}(\.[0-9]{1,9})?$`)
	// timestampForm captures the date, the time of day, AM or PM, the year if it follows the time, and the zone.
	timestampForm = regexp.MustCompile(`^(.*?) ?([0-9]{1,2}:[0-9]{2}(?::[0-9]{2}(?:[.,][0-9]{1,9})?)?)` +
		`( [AP]M)?( [0-9]{4})? ?([+-][0-9:]+|[A-Za-z][A-Za-z0-9_/+-]*)?$`)
	// slashedDate is DateStyle SQL, in which the day or the month comes first.
	slashedDate = regexp.MustCompile(`^([0-9]{2})/([0-9]{2})/([0-9]{4})$`)
	offsetForm  = regexp.MustCompile(`^([+-])([0-9]{1,2})(?::?([0-9]{2}))?(?::?([0-9]{2}))?$`)
)

func parseEpoch(text string) (time.Time, error) {
	seconds, fraction, _ := strings.Cut(text, ".")
	whole, err := strconv.ParseInt(seconds, 10, 64)
	if err != nil {
		return time.Time{}, err
	}
	nanoseconds, err := strconv.ParseInt((fraction + "000000000")[:9], 10, 64)
	return time.Unix(whole, nanoseconds).UTC(), err
}

// dateLayouts are the date formats of DateStyle ISO, German and Postgres. DateStyle Postgres has a variant with the day
// first, which PostgreSQL's programs also print.
var dateLayouts = []string{"2006-01-02", "02.01.2006", "Mon Jan 2 2006", "Mon 2 Jan 2006"}

var errDate = errors.New("write the date as in 2006-01-02")

// parseWallTime reads a date and a time of day, and returns them as if they were UTC.
func parseWallTime(date, clock string) (time.Time, error) {
	if parts := slashedDate.FindStringSubmatch(date); parts != nil {
		first, second := parts[1], parts[2]
		// Put the month first. The text does not show the order, so it must follow from the values.
		switch {
		case first > "12":
			first, second = second, first
		case second <= "12" && first != second:
			return time.Time{}, fmt.Errorf("either %s or %s may be the month: write the date as in %s-%s-%s", first,
				second, parts[3], first, second)
		}
		date = parts[3] + "-" + first + "-" + second
	}
	for _, layout := range dateLayouts {
		for _, times := range []string{"15:04:05", "15:04", "03:04:05 PM"} {
			if at, err := time.Parse(layout+" "+times, date+" "+clock); err == nil {
				return at, nil
			}
		}
	}
	return time.Time{}, errDate
}

// inLocation interprets a wall-clock time in a location. It rejects a time that is ambiguous or does not exist because
// of a daylight saving transition.
func inLocation(text string, wall time.Time, local *time.Location) (time.Time, error) {
	t := time.Date(wall.Year(), wall.Month(), wall.Day(), wall.Hour(), wall.Minute(), wall.Second(), wall.Nanosecond(), local)
	const layout = time.DateTime
	switch shown := t.Format(layout); {
	case shown != wall.Format(layout):
		return t, fmt.Errorf("%q: clocks in %s were put forward and never showed this time; add the offset, as in %s",
			text, local, t.Format(time.RFC3339))
	case t.Add(time.Hour).Format(layout) == shown, t.Add(-time.Hour).Format(layout) == shown:
		return t, fmt.Errorf("%q: clocks in %s were put back and showed this time twice; add the offset, as in %s",
			text, local, t.Format(time.RFC3339))
	}
	return t.UTC(), nil
}

// zoneOffset returns the UTC offset of a zone, which is given as an offset, an abbreviation as in PostgreSQL's log, or
// an IANA name. local is the user's zone, or nil. The abbreviations of local take precedence, because several zones can
// share an abbreviation.
func zoneOffset(zone string, wall time.Time, local *time.Location) (time.Duration, error) {
	if parts := offsetForm.FindStringSubmatch(zone); parts != nil {
		return parseOffset(parts)
	}
	if local != nil {
		// At the end of daylight saving time, a wall-clock time occurs twice with different abbreviations. Trying an
		// hour earlier and later finds both.
		for _, near := range []time.Duration{0, -time.Hour, time.Hour} {
			t := time.Date(wall.Year(), wall.Month(), wall.Day(), wall.Hour(), wall.Minute(), wall.Second(), 0, local).Add(near)
			if name, offset := t.Zone(); name == zone {
				return time.Duration(offset) * time.Second, nil
			}
		}
	}
	switch offsets := zoneAbbreviations[strings.ToUpper(zone)]; len(offsets) {
	case 0:
	case 1:
		return time.Duration(offsets[0]) * time.Minute, nil
	default:
		return 0, fmt.Errorf("several time zones are called %s: write the offset instead, as in %s%s", zone,
			wall.Format(time.DateTime), formatOffset(offsets[0]))
	}
	// The slash restricts this to names such as Europe/Berlin. LoadLocation would also accept "Local".
	if location, err := time.LoadLocation(zone); err == nil && strings.Contains(zone, "/") {
		t, err := inLocation(wall.Format(time.DateTime)+" "+zone, wall, location)
		return wall.Sub(t), err
	}
	return 0, fmt.Errorf("unknown time zone %s: write its offset, such as +02", zone)
}

// parseOffset converts the submatches of offsetForm. Like PostgreSQL, it accepts at most 15 hours.
func parseOffset(parts []string) (time.Duration, error) {
	var offset time.Duration
	for i, unit := range []time.Duration{time.Hour, time.Minute, time.Second} {
		if parts[i+2] == "" {
			continue
		}
		limit := 59
		if unit == time.Hour {
			limit = 15
		}
		n, err := strconv.Atoi(parts[i+2])
		if err != nil || n > limit {
			return 0, fmt.Errorf("%s is not an offset from UTC: write one such as +02 or +05:30", parts[0])
		}
		offset += time.Duration(n) * unit
	}
	if parts[1] == "-" {
		offset = -offset
	}
	return offset, nil
}

func formatOffset(minutes int) string {
	return fmt.Sprintf("%+03d:%02d", minutes/60, max(minutes, -minutes)%60)
}

// zoneAbbreviations maps upper-case IANA abbreviations to UTC offsets in minutes. Ambiguous abbreviations have several
// offsets.
var zoneAbbreviations = map[string][]int{
	"ACDT": {630}, "ACST": {570}, "ADT": {-180}, "AEDT": {660}, "AEST": {600}, "AKDT": {-480}, "AKST": {-540},
	"AST": {-240}, "AWST": {480}, "BST": {60}, "CAT": {120}, "CDT": {-300, -240}, "CEST": {120}, "CET": {60}, "CHST": {600},
	"CST": {-360, -300, 480}, "EAT": {180}, "EDT": {-240}, "EEST": {180}, "EET": {120}, "EST": {-300}, "GMT": {0},
	"HDT": {-540}, "HKT": {480}, "HST": {-600}, "IDT": {180}, "IST": {330, 120, 60}, "JST": {540}, "KST": {540},
	"MDT": {-360}, "MEST": {120}, "MET": {60}, "MSK": {180}, "MST": {-420}, "NDT": {-150}, "NST": {-210},
	"NZDT": {780}, "NZST": {720}, "PDT": {-420}, "PKT": {300}, "PST": {-480, 480}, "SAST": {120}, "SST": {-660},
	"UTC": {0}, "WAT": {60}, "WEST": {60}, "WET": {0}, "WIB": {420}, "WIT": {540}, "WITA": {480}, "Z": {0},
}
