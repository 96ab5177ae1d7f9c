package hba

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg/pgtest/scratch"
)

// hbaCases are lines with the expected error of CheckLine. stricter marks the lines that CheckLine rejects although the
// server accepts them.
var hbaCases = []struct {
	line, want string
	stricter   bool
}{
	{line: ""},
	{line: "# a comment"},
	{line: "  \t# a comment"},
	{line: "local all all peer"},
	{line: "local all all trust # with a comment"},
	{line: "local all all ident"},
	{line: "host all all 10.0.0.0/8 scram-sha-256"},
	{line: "host all all 10.0.0.0 255.0.0.0 md5"},
	{line: "host\tall\tall\t::1/128\tscram-sha-256"},
	{line: "host all all fe80::  ffff:: reject"},
	{line: "host all all all reject"},
	{line: "host all all samehost trust"},
	{line: "host all all samenet trust"},
	{line: "host all all .example.com scram-sha-256"},
	{line: "host all all db-1.example.com scram-sha-256"},
	{line: "host all all 0.0.0.0/0 password"},
	{line: "host all all 0.0.0.0/00 password"},
	{line: "host all all 0/0 password"},
	{line: "host all all 0.0/0 password"},
	{line: "host all all 0 0 password"},
	{line: "host replication repl 127.0.0.1/32 scram-sha-256"},
	{line: `host "replication","a b", orders "all",+admins,bob 127.0.0.1/32 scram-sha-256`},
	{line: `host "a""b" "#x" 127.0.0.1/32 trust`},
	{line: `host sameuser,samerole "@home" 127.0.0.1/32 trust`},
	{line: "hostnossl all all 10.0.0.0/8 reject"},
	{line: "hostssl all all 10.0.0.0/8 cert"},
	{line: "hostssl all all 10.0.0.0/8 cert clientcert=verify-full map=m"},
	{line: "hostssl all all 10.0.0.0/8 scram-sha-256 clientcert=verify-ca"},
	{line: "hostgssenc all all 10.0.0.0/8 gss include_realm=1 krb_realm=EXAMPLE.COM map=m"},
	{line: "hostnogssenc all all 10.0.0.0/8 reject"},
	{line: "host all all 10.0.0.0/8 ident map=m"},
	{line: "host all all 10.0.0.0/8 pam pamservice=pg pam_use_hostname=1"},
	{line: `host all all 10.0.0.0/8 ldap ldapserver=h ldapport=389 ldapprefix="cn=" ldapsuffix=", dc=x"`},
	{line: `host all all 10.0.0.0/8 ldap ldapserver=h ldapbasedn="dc=x" ldapsearchfilter="(|(uid=$username)(mail=$username))"`},
	{line: "host all all 10.0.0.0/8 ldap ldapurl=ldap://h/dc=x?uid?sub"},
	{line: "host all all 10.0.0.0/8 ldap ldapserver=h ldapbasedn=x ldapscheme=ldaps ldaptls=1 ldapbinddn=b ldapbindpasswd=p"},
	{line: "host all all 10.0.0.0/8 radius radiusservers=127.0.0.1 radiussecrets=s radiusports=1812 radiusidentifiers=i"},
	{line: `host all all 10.0.0.0/8 radius radiusservers="127.0.0.1,127.0.0.2" radiussecrets="s,t"`},

	{line: "hosts all all 10.0.0.0/8 trust", want: `unknown connection type "hosts"; use one of local, host, hostssl, hostnossl, hostgssenc, hostnogssenc`},
	{line: "HOST all all 10.0.0.0/8 trust", want: `unknown connection type "HOST"; use one of local, host, hostssl, hostnossl, hostgssenc, hostnogssenc`},
	{line: "host,local all all 10.0.0.0/8 trust", want: "a line can have only one connection type; write an entry for each"},
	{line: "host", want: "the line ends before its database; write: host DATABASE USER ADDRESS METHOD [OPTIONS]"},
	{line: "local all", want: "the line ends before its user; write: local DATABASE USER METHOD [OPTIONS]"},
	{line: "local all all", want: "the line ends before its method; write: local DATABASE USER METHOD [OPTIONS]"},
	{line: "host all all", want: "the line ends before its address; write: host DATABASE USER ADDRESS METHOD [OPTIONS]"},
	{line: "host all all 10.0.0.0/8", want: "the line ends before its method; write: host DATABASE USER ADDRESS METHOD [OPTIONS]"},
	{line: "host all all 10.0.0.0/8,11.0.0.0/8 trust", want: "a line can have only one address; write an entry for each"},
	{line: "host all all 10.0.0.1 trust", want: `address "10.0.0.1" has no mask; write 10.0.0.1/32 for this address alone`},
	{line: "host all all 10.0.0.1", want: `address "10.0.0.1" has no mask; write 10.0.0.1/32 for this address alone`},
	{line: "host all all 10.0.0.1 24 trust", want: `mask "24" is not an IP address; write the address as 10.0.0.1/32, or a mask such as 255.0.0.0`, stricter: true},
	{line: "host all all 10.0.0.0 ffff:: trust", want: "one of address 10.0.0.0 and mask ffff:: is IPv4 and the other is IPv6; use the same for both"},
	{line: "host all all 10.0.0.0/33 trust", want: `address "10.0.0.0/33": the mask length is a number from 0 to 32`},
	{line: "host all all ::/129 trust", want: `address "::/129": the mask length is a number from 0 to 128`},
	{line: "host all all 10.0.0.0/ trust", want: `address "10.0.0.0/": the mask length is a number from 0 to 32`},
	{line: "host all all 10.0.0.0/255.0.0.0 trust", want: `address "10.0.0.0/255.0.0.0": the mask length is a number from 0 to 32`},
	{line: "host all all db.example.com/32 trust", want: `address "db.example.com/32": a host name cannot have a mask; omit /32`},
	{line: "host all all 10.0.0.256/32 trust", want: `address "10.0.0.256/32" is not an IP address with a mask length, such as 10.0.0.0/8`},
	{line: "host all all 10/8 trust", want: `address "10/8" is not an IP address with a mask length, such as 10.0.0.0/8`, stricter: true},
	{line: "host all all 10.1 trust", want: `address "10.1" is not a complete IP address; write all its parts, such as 10.0.0.0/8`},
	{line: "host all all 10.0.0.256 trust", want: `address "10.0.0.256" is not a complete IP address; write all its parts, such as 10.0.0.0/8`, stricter: true},
	{line: "host all all a:b:c trust", want: `address "a:b:c" is neither an IP address nor a host name`, stricter: true},
	{line: `host all all "all" trust`},
	{line: "host all all 10.0.0.0/8 scram", want: `unknown method "scram"; use one of trust, reject, scram-sha-256, md5, password, peer, ident, cert, gss, ldap, radius, pam, oauth`},
	{line: "host all all 10.0.0.0/8 sspi", want: "method sspi does not exist on Linux; use scram-sha-256"},
	{line: "host all all 10.0.0.0/8 bsd", want: "method bsd does not exist on Linux; use scram-sha-256"},
	{line: "host all all 10.0.0.0/8 md5,trust", want: "a line can have only one method; write an entry for each"},
	{line: "host all all 10.0.0.0/8 peer", want: "method peer works on local sockets only; use scram-sha-256"},
	{line: "host all all 10.0.0.0/8 cert", want: "method cert works with hostssl only; begin the line with hostssl"},
	{line: "local all all gss", want: "method gss does not work on local sockets; use peer"},
	{line: "local all all trust please", want: `"please" after the method is not an option; write options as name=value`},
	{line: "local all all peer mapp=x", want: `unknown option "mapp"; see the options of method peer in PostgreSQL's manual`},
	{line: "local all all md5 map=x", want: "option map belongs to method ident, peer, gss, cert, oauth, not to md5; remove it"},
	{line: "host all all 10.0.0.0/8 md5 clientcert=verify-ca", want: "option clientcert works with hostssl only; begin the line with hostssl"},
	{line: "hostssl all all 10.0.0.0/8 md5 clientcert=1", want: "option clientcert has an invalid value; use verify-full or verify-ca (not with method cert)"},
	{line: "hostssl all all 10.0.0.0/8 cert clientcert=verify-ca", want: "option clientcert has an invalid value; use verify-full or verify-ca (not with method cert)"},
	{line: "hostssl all all 10.0.0.0/8 cert clientname=UID", want: "option clientname has an invalid value; use CN or DN"},
	{line: "host all all 10.0.0.0/8 ldap ldapserver=h", want: "method ldap needs the option ldapbasedn, ldapprefix or ldapsuffix; add one"},
	{line: "host all all 10.0.0.0/8 ldap ldapserver=h ldapprefix=x ldapbasedn=y", want: "method ldap either searches (ldapbasedn, ...) or binds directly (ldapprefix, ldapsuffix); remove the options of one of the two"},
	{line: "host all all 10.0.0.0/8 ldap ldapserver=h ldapbasedn=y ldapsearchattribute=a ldapsearchfilter=b", want: "method ldap takes ldapsearchattribute or ldapsearchfilter; remove one of them"},
	{line: "host all all 10.0.0.0/8 ldap ldapbasedn=y ldapport=x", want: "option ldapport is not a port; use 1 to 65535"},
	{line: "host all all 10.0.0.0/8 ldap ldapurl=http://h/", want: "option ldapurl is not an LDAP URL; write ldap://HOST/BASEDN or ldaps://HOST/BASEDN"},
	{line: "host all all 10.0.0.0/8 ldap ldapurl=ldap://h/dc=x?uid?all", want: "option ldapurl is not an LDAP URL; write ldap://HOST/BASEDN or ldaps://HOST/BASEDN"},
	{line: "host all all 10.0.0.0/8 radius radiusservers=127.0.0.1", want: "method radius needs the option radiussecrets; add it"},
	{line: `host all all 10.0.0.0/8 radius radiusservers="127.0.0.1,127.0.0.2" radiussecrets="s,t,u"`, want: "option radiussecrets has 3 items for 2 servers; write one, or one for each server", stricter: true}, // version 13 accepts it
	{line: "include other.conf", want: "include is not supported; write the lines themselves"},
	{line: "host @names all 10.0.0.0/8 trust", want: "lists in other files (@file) are not supported; write the names in the line, or quote a name that begins with @", stricter: true},
	{line: `host "all all 10.0.0.0/8 trust`, want: "a quoted name has no closing quote; add the double quote"},
	{line: `local all all peer map="x`, want: "a quoted name has no closing quote; add the double quote", stricter: true},
}

func TestCheckLineErrors(t *testing.T) {
	for _, c := range hbaCases {
		t.Run(c.line, func(t *testing.T) {
			got := ""
			if err := CheckLine(c.line, 18); err != nil {
				got = err.Error()
			}
			if got != c.want {
				t.Errorf("got  %s\nwant %s", got, c.want)
			}
		})
	}
}

func TestCheckLineRejectsMultipleLines(t *testing.T) {
	for line, want := range map[string]string{
		"local all all peer\nlocal all all trust": "an hba entry must be one line; write each line as a separate entry",
		"local all all \\":                        "an hba entry cannot be continued on the next line; remove the backslash at the end",
	} {
		if err := CheckLine(line, 18); err == nil || err.Error() != want {
			t.Errorf("CheckLine(%q) returned %v, want the error in the table", line, err)
		}
	}
}

func TestCheckLineMethodsByVersion(t *testing.T) {
	const oauth, radius = "host all all 10.0.0.0/8 oauth issuer=i scope=s", "host all all 10.0.0.0/8 radius radiusservers=h radiussecrets=s"
	for _, c := range []struct {
		line  string
		major int
		want  string
	}{
		{oauth, 17, "PostgreSQL 17 has no method oauth; use scram-sha-256"},
		{oauth, 18, "<nil>"},
		{radius, 18, "<nil>"},
		{radius, 19, "PostgreSQL 19 has no method radius; use scram-sha-256"},
	} {
		if got := fmt.Sprint(CheckLine(c.line, c.major)); got != c.want {
			t.Errorf("%s in %d: %s", c.line, c.major, got)
		}
	}
}

func TestOAuthOptionsAreChecked(t *testing.T) {
	for line, want := range map[string]string{
		`host all all 10.0.0.0/8 oauth issuer="https://i" scope=openid map=m`:     "<nil>",
		`host all all 10.0.0.0/8 oauth issuer="https://i"`:                        "method oauth needs the option scope; add it",
		`host all all ::/0 oauth issuer=i scope=s delegate_ident_mapping=1 map=m`: "method oauth takes map or delegate_ident_mapping; remove one of them",
	} {
		if got := fmt.Sprint(CheckLine(line, 18)); got != want {
			t.Errorf("%s: %s", line, got)
		}
	}
}

func TestErrorsOfCheckLineContainNoSecrets(t *testing.T) {
	for _, line := range []string{
		"host all all 10.0.0.0/8 md5 ldapbindpasswd=s3cret",
		"host all all 10.0.0.0/8 radius radiussecrets=s3cret",
		"host all all 10.0.0.0/8 ldap ldapbindpasswd=s3cret",
	} {
		if err := CheckLine(line, 18); err == nil || strings.Contains(err.Error(), "s3cret") {
			t.Errorf("%s: got error %v, want one without the secret", line, err)
		}
	}
}

type testServer struct{ *scratch.Server }

// The lines are the cases, and mutations of them.
func TestLinesAreValidatedAsByTheServer(t *testing.T) {
	s := &testServer{scratch.Start(t)}
	lines, exact := []string{}, len(hbaCases)
	for _, c := range hbaCases {
		lines = append(lines, c.line)
	}
	random := rand.New(rand.NewPCG(5, 6))
	for len(lines) < 3000 {
		lines = append(lines, hbaMutation(random, hbaCases[random.IntN(exact)].line))
	}
	rejections := s.hbaErrors(t, lines)
	for i, line := range lines {
		err := CheckLine(line, s.Major)
		rejection, rejected := rejections[i+1]
		// An error about a feature that is disabled or not compiled in does not indicate an invalid line, and hides any
		// other error in that line.
		masked := strings.Contains(rejection, "not supported by this build") || strings.Contains(rejection, "cannot match because")
		switch {
		case err == nil && rejected && !masked:
			t.Errorf("CheckLine accepts %s\nbut the server rejects it: %s", line, rejection)
		case err != nil && !rejected && i < exact && !hbaCases[i].stricter:
			t.Errorf("%s\nonly CheckLine rejects the line: %v", line, err)
		}
	}
}

// hbaMutation swaps two words, or inserts a character.
func hbaMutation(random *rand.Rand, line string) string {
	words := strings.Split(line, " ")
	if random.IntN(2) == 0 {
		i, j := random.IntN(len(words)), random.IntN(len(words))
		words[i], words[j] = words[j], words[i]
	}
	b := []byte(strings.Join(words, " "))
	const alphabet = "a1.0=/, #+-_x:\"\t"
	return string(slices.Insert(b, random.IntN(len(b)+1), alphabet[random.IntN(len(alphabet))]))
}

// hbaErrors returns the server's errors by line number.
func (s *testServer) hbaErrors(t *testing.T, lines []string) map[int]string {
	file := filepath.Join(s.Data(), "pg_hba.conf")
	if err := os.WriteFile(file, []byte(strings.Join(lines, "\n")+"\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	rows, err := s.Conn.Query(t.Context(), "SELECT line_number, error FROM pg_hba_file_rules WHERE error IS NOT NULL")
	if err != nil {
		t.Fatal(err)
	}
	rejections := map[int]string{}
	var number int
	var rejection string
	_, err = pgx.ForEachRow(rows, []any{&number, &rejection}, func() error {
		rejections[number] = rejection
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return rejections
}

func FuzzCheckLineNeverPanics(f *testing.F) {
	for _, c := range hbaCases {
		f.Add(c.line)
	}
	f.Fuzz(func(t *testing.T, line string) {
		err := CheckLine(line, 18)
		if again := CheckLine(line+" # comment", 18); err == nil && !strings.HasSuffix(line, `\`) && again != nil {
			t.Fatalf("a valid line is rejected once it has a comment: %v", again)
		}
	})
}

func TestTrustsNetwork(t *testing.T) {
	for line, want := range map[string]bool{
		"host all all 0/0 trust":                       true,
		"host all all 0.0.0.0/0 trust":                 true,
		"host all all 127.0.0.1/0 trust":               true, // a typo for /32
		"host all all 127.0.0.1/7 trust":               true,
		"host all all 127.0.0.1 0.0.0.0 trust":         true,
		"host all all 127.0.0.1 0.255.255.255 trust":   true,
		`host all all 10.0.0.0/8 "trust"`:              true,
		"host all all 127.evil.example trust":          true,
		"host all all samenet trust":                   true,
		"host all all ::1/0 trust":                     true,
		"host all all ::1/128 trust":                   false,
		"host all all 127.0.0.0/8 trust":               false,
		"host all all 127.0.0.1 255.255.255.255 trust": false,
		"host all all localhost trust":                 false,
		"host all all samehost trust":                  false,
		"local all all trust":                          false,
		"host all trust 0.0.0.0/0 scram-sha-256":       false,
		"":                                             false,
	} {
		if got := TrustsNetwork(line, 18); got != want {
			t.Errorf("TrustsNetwork(%s) = %v, want the opposite", line, got)
		}
	}
}
