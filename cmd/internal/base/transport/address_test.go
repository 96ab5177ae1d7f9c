package transport

import (
	"net/url"
	"testing"
)

func TestParseAddress(t *testing.T) {
	cases := map[string]string{
		"10.0.0.11":             "http://10.0.0.11:8080/",
		"10.0.0.11:9000":        "http://10.0.0.11:9000/",
		"http://10.0.0.11:9000": "http://10.0.0.11:9000/",
		"http://db-1/":          "http://db-1:8080/",
		"[::1]:8080":            "http://[::1]:8080/",
		"::1":                   "http://[::1]:8080/",
		"https://10.0.0.11":     "",
		"db-1/api":              "",
		"ann@db-1":              "",
		":8080":                 "",
		"db-1:http":             "",
		"db]1":                  "",
	}
	for written, want := range cases {
		addr, err := ParseAddress(written, "8080")
		got := ""
		if err == nil {
			got = URL(addr, "/")
		}
		if got != want {
			t.Errorf("%q: %q, %v, want %q", written, got, err, want)
		}
	}
}

func FuzzAddressesAreReadAgain(f *testing.F) {
	for _, written := range []string{"10.0.0.11", "http://db-1/", "[::1]:8080", "::1", "https://a", "ann@db-1", ":80", "a:b:c"} {
		f.Add(written)
	}
	f.Fuzz(func(t *testing.T, written string) {
		addr, err := ParseAddress(written, "8080")
		if err != nil {
			return
		}
		if again, err := ParseAddress(addr, "1"); err != nil || again != addr {
			t.Errorf("%q is parsed as %q, but parsing that again gives %q, %v", written, addr, again, err)
		}
		if parsed, err := url.Parse(URL(addr, "/x")); err != nil || parsed.Host != addr || parsed.RequestURI() != "/x" {
			t.Errorf("%q is parsed as %v, %v", written, parsed, err)
		}
	})
}
