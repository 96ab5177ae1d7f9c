package pg

import (
	"fmt"
	"math"
	"regexp"
	"strconv"
	"strings"
)

// unit is a unit that may follow a number. Its size is in bytes for memory and in microseconds for time.
type unit struct {
	name string
	size float64
}

// The largest unit comes first. SHOW prints a value in the first unit in which it is a whole number. On input, a
// fraction is rounded to a multiple of the next smaller unit.
var (
	memoryUnits = []unit{{"TB", 1 << 40}, {"GB", 1 << 30}, {"MB", 1 << 20}, {"kB", 1 << 10}, {"B", 1}}
	timeUnits   = []unit{{"d", 86400e6}, {"h", 3600e6}, {"min", 60e6}, {"s", 1e6}, {"ms", 1e3}, {"us", 1}}
)

// unitFamily returns the units that a setting with the unit base accepts, and the size of base. A setting without a
// unit accepts none.
func unitFamily(base string) (units []unit, size float64) {
	if base == "8kB" {
		return memoryUnits, 8 << 10
	}
	for _, family := range [][]unit{memoryUnits, timeUnits} {
		for _, u := range family {
			if u.name == base {
				return family, u.size
			}
		}
	}
	return nil, 1
}

// unitNames returns the units that may be written after a number, as text.
func unitNames(base string) string {
	units, _ := unitFamily(base)
	names := make([]string, 0, len(units))
	for _, u := range units {
		names = append([]string{u.name}, names...)
	}
	return strings.Join(names, ", ")
}

// cSpace contains the characters for which C's isspace is true.
const cSpace = " \t\n\v\f\r"

// Number reads a value as PostgreSQL does: a number in C's notation (010 is eight and 0x10 is sixteen) and an optional
// unit, with white space around both. The result is in the setting's own unit.
func (s Setting) Number(value string) (float64, error) {
	scan := scanFloat
	if s.Type == SettingInteger {
		scan = scanInteger
	}
	v, rest, err := scan(value)
	if err != nil {
		return 0, s.numberError(value)
	}
	rest = strings.Trim(rest, cSpace)
	if rest != "" {
		if v, err = s.convert(v, rest); err != nil {
			return 0, err
		}
	}
	if s.Type == SettingInteger {
		v = math.RoundToEven(v)
		if v > math.MaxInt32 || v < math.MinInt32 {
			return 0, fmt.Errorf("%s = %q is out of range; use %s", s.Name, value, s.rangeText())
		}
	}
	return v, nil
}

func (s Setting) numberError(value string) error {
	kind := "a number"
	if s.Type == SettingInteger {
		kind = "a whole number"
	}
	if s.Unit != "" {
		return fmt.Errorf("%s = %q is not %s with an optional unit of %s", s.Name, value, kind, unitNames(s.Unit))
	}
	return fmt.Errorf("%s = %q is not %s", s.Name, value, kind)
}

// convert converts a number with the unit word to the setting's own unit.
func (s Setting) convert(v float64, word string) (float64, error) {
	units, base := unitFamily(s.Unit)
	for i, u := range units {
		if u.name != word {
			continue
		}
		v *= u.size / base
		if i+1 < len(units) {
			// PostgreSQL rounds 30.1GB to a whole number of MB, not of kB.
			step := units[i+1].size / base
			v = math.RoundToEven(v/step) * step
		}
		return v, nil
	}
	if units == nil {
		return 0, fmt.Errorf("%s is a number without a unit; omit %q", s.Name, word)
	}
	return 0, fmt.Errorf("%s cannot have the unit %q; use one of %s (units are case-sensitive)", s.Name, word, unitNames(s.Unit))
}

func (s Setting) rangeText() string {
	with := ""
	if s.Unit != "" {
		with = ", in units of " + s.Unit
	}
	return fmt.Sprintf("%s to %s%s", s.Min, s.Max, with)
}

// cInteger and cFloat match the beginning of a text that C's strtol with base 0 and strtod consume. The groups of
// cFloat are the hexadecimal mantissa, its exponent, and the decimal mantissa.
var (
	cInteger = regexp.MustCompile(`^[+-]?(?:0[xX][[:xdigit:]]+|0[0-7]*|\d+)`)
	cFloat   = regexp.MustCompile(`^[+-]?(?:0[xX]([[:xdigit:]]+\.?[[:xdigit:]]*|\.[[:xdigit:]]+)([pP][+-]?\d+)?|` +
		`(\d+\.?\d*|\.\d+)(?:[eE][+-]?\d+)?)`)
)

// scanInteger reads a number as C's strtol does with base 0. If the number has a fraction or an exponent, or overflows,
// scanInteger reads it as strtod does.
func scanInteger(value string) (v float64, rest string, err error) {
	// PostgreSQL accepts a leading decimal point only as the very first character, where strtol stops at it.
	if strings.HasPrefix(value, ".") {
		return scanFloat(value)
	}
	text := strings.TrimLeft(value, cSpace)
	number := cInteger.FindString(text)
	if number == "" {
		return 0, "", strconv.ErrSyntax
	}
	rest = text[len(number):]
	n, err := strconv.ParseInt(number, 0, 64)
	if err != nil || strings.IndexAny(rest, ".eE") == 0 {
		return scanFloat(text)
	}
	return float64(n), rest, nil
}

// scanFloat reads a number as C's strtod does, except infinities and NaN, which no setting accepts.
func scanFloat(value string) (v float64, rest string, err error) {
	text := strings.TrimLeft(value, cSpace)
	match := cFloat.FindStringSubmatch(text)
	if match == nil {
		return 0, "", strconv.ErrSyntax
	}
	number := match[0]
	hexMantissa := match[1]
	hexExponent := match[2]
	mantissa := match[3]
	rest = text[len(number):]
	if hexMantissa != "" && hexExponent == "" {
		number += "p0" // ParseFloat requires it
	}
	v, err = strconv.ParseFloat(number, 64)
	if v == 0 && strings.Trim(hexMantissa+mantissa, "0.") != "" {
		err = strconv.ErrRange // the number is not zero, but too small for a float
	}
	return v, rest, err
}

// numberText returns a number of this setting as SHOW prints it.
func (s Setting) numberText(v float64) string {
	if s.octal() {
		return fmt.Sprintf("%04o", int64(v))
	}
	word := ""
	// SHOW prints zero and negative numbers, which often disable a feature, without a unit.
	if units, base := unitFamily(s.Unit); units != nil && v > 0 {
		for _, u := range units {
			scaled := v * base / u.size
			word = u.name
			reachedBaseUnit := u.size <= base && s.Type == SettingInteger
			if s.isWhole(scaled) || reachedBaseUnit || u.size == 1 {
				v = scaled
				break
			}
		}
	}
	return s.digits(v) + word
}

// isWhole reports whether v is a whole number. For settings of type real, rounding errors are ignored.
func (s Setting) isWhole(v float64) bool {
	if s.Type == SettingInteger {
		return v == math.Trunc(v)
	}
	return math.Abs(math.RoundToEven(v)/v-1) <= 1e-8
}

// digits returns a number as SHOW prints it: integers in full, others in C's format %g.
func (s Setting) digits(v float64) string {
	if s.Type == SettingInteger {
		return strconv.FormatInt(int64(v), 10)
	}
	return strconv.FormatFloat(v, 'g', 6, 64)
}

// octal reports whether SHOW prints this setting as file permissions.
func (s Setting) octal() bool {
	return s.Name == "data_directory_mode" || s.Name == "log_file_mode" || s.Name == "unix_socket_permissions"
}
