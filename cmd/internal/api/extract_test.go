package api

import (
	"fmt"
	"strings"
	"testing"
)

func TestExtractRequestNames(t *testing.T) {
	long := strings.Repeat("x", 60)
	for _, test := range []struct {
		request ExtractRequest
		want    string // the names, or a part of the error
	}{
		{ExtractRequest{Table: "Orders"}, "app: table public.orders as app: table public.orders_restored"},
		{ExtractRequest{Table: `s."T"`, Database: "Shop", As: "t"}, `Shop: table s."T" as Shop: table s.t`},
		{ExtractRequest{Table: "s.t", As: "other.t"}, "table s.t as app: table other.t"},
		{ExtractRequest{Schema: "s"}, "app: schema s as app: schema s_restored"},
		{ExtractRequest{Database: "A.b", TrustOwners: true}, `database "A.b" as A.b_restored: database "A.b_restored"`},
		{ExtractRequest{Database: "shop", Dump: true}, `database shop as : database ""`},
		{ExtractRequest{Database: "shop"}, "add --trust-owners"},
		{ExtractRequest{}, "specify --table"},
		{ExtractRequest{Table: "t", Schema: "s"}, "cannot be combined"},
		{ExtractRequest{Table: "t", As: "u", Dump: true}, "cannot be combined"},
		{ExtractRequest{Table: "d.s.t"}, "too many parts"},
		{ExtractRequest{Schema: "s", As: "a.b"}, "too many parts"},
		{ExtractRequest{Table: long}, "choose one with --as"},
		{ExtractRequest{Table: "t", As: long + long}, "limit of 63 bytes"},
	} {
		object, as, err := test.request.Names("app")
		got := fmt.Sprintf("%s: %s as %s: %s", object.Database, object, as.Database, as)
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, test.want) {
			t.Errorf("%+v: got %q, want %q", test.request, got, test.want)
		}
	}
}
