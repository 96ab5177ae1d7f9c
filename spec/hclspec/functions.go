package hclspec

import (
	"fmt"
	"maps"
	"math/big"
	"net/netip"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"unicode/utf8"

	"github.com/hashicorp/hcl/v2/ext/tryfunc"
	"github.com/zclconf/go-cty/cty"
	"github.com/zclconf/go-cty/cty/function"
	"github.com/zclconf/go-cty/cty/function/stdlib"

	"github.com/ramhq/ram/spec"
)

// functions returns the functions for the expressions of one file.
func functions(file string, opts Options) map[string]function.Function {
	all := maps.Clone(pureFunctions())
	all["env"], all["file"] = envFunction(opts.Env), fileFunction(file, opts.ReadFile)
	return all
}

// pureFunctions returns the functions that depend only on their arguments. The map is shared and must not be changed.
var pureFunctions = sync.OnceValue(func() map[string]function.Function {
	all := map[string]function.Function{
		"abs": stdlib.AbsoluteFunc, "ceil": stdlib.CeilFunc, "floor": stdlib.FloorFunc,
		"max": stdlib.MaxFunc, "min": stdlib.MinFunc, "parseint": stdlib.ParseIntFunc,
		"pow": stdlib.PowFunc, "signum": stdlib.SignumFunc,

		"chomp": stdlib.ChompFunc, "lower": stdlib.LowerFunc,
		"regex": stdlib.RegexFunc, "regexall": stdlib.RegexAllFunc,
		"split": stdlib.SplitFunc, "strlen": stdlib.StrlenFunc, "substr": stdlib.SubstrFunc,
		"title": stdlib.TitleFunc, "trim": stdlib.TrimFunc, "trimprefix": stdlib.TrimPrefixFunc,
		"trimspace": stdlib.TrimSpaceFunc, "trimsuffix": stdlib.TrimSuffixFunc, "upper": stdlib.UpperFunc,

		"chunklist": stdlib.ChunklistFunc, "coalesce": stdlib.CoalesceFunc, "coalescelist": stdlib.CoalesceListFunc,
		"compact": stdlib.CompactFunc, "concat": stdlib.ConcatFunc, "contains": stdlib.ContainsFunc,
		"distinct": stdlib.DistinctFunc, "element": stdlib.ElementFunc, "flatten": stdlib.FlattenFunc,
		"index": stdlib.IndexFunc, "keys": stdlib.KeysFunc, "length": stdlib.LengthFunc,
		"lookup": lookupFunction(), "merge": stdlib.MergeFunc, "range": stdlib.RangeFunc,
		"reverse": stdlib.ReverseListFunc, "setintersection": stdlib.SetIntersectionFunc,
		"setsubtract": stdlib.SetSubtractFunc, "setunion": stdlib.SetUnionFunc,
		"slice": stdlib.SliceFunc, "sort": stdlib.SortFunc, "values": stdlib.ValuesFunc, "zipmap": stdlib.ZipmapFunc,

		"csvdecode": stdlib.CSVDecodeFunc, "jsondecode": stdlib.JSONDecodeFunc, "jsonencode": stdlib.JSONEncodeFunc,
		"tobool": stdlib.MakeToFunc(cty.Bool), "tonumber": stdlib.MakeToFunc(cty.Number), "tostring": stdlib.MakeToFunc(cty.String),
		"tolist": stdlib.MakeToFunc(cty.List(cty.DynamicPseudoType)),
		"tomap":  stdlib.MakeToFunc(cty.Map(cty.DynamicPseudoType)),
		"toset":  stdlib.MakeToFunc(cty.Set(cty.DynamicPseudoType)),
		"try":    tryfunc.TryFunc, "can": tryfunc.CanFunc,

		"cidrhost": cidrHostFunction(),
		"alltrue":  quantifier(false), "anytrue": quantifier(true),
		"startswith": textPredicate(strings.HasPrefix), "endswith": textPredicate(strings.HasSuffix),
	}
	maps.Copy(all, boundedFunctions())
	return all
})

// lookupFunction returns the library's lookup, except that the other attributes of an object may be unknown. Some of
// those of local are, while a local value is computed.
func lookupFunction() function.Function {
	return function.New(&function.Spec{
		Params: stdlib.LookupFunc.Params(),
		Type:   stdlib.LookupFunc.ReturnTypeForValues,
		Impl: func(args []cty.Value, _ cty.Type) (cty.Value, error) {
			object, marks := args[0].Unmark()
			if !object.Type().IsObjectType() {
				return stdlib.LookupFunc.Call(args)
			}
			key, keyMarks := args[1].Unmark()
			value := args[2]
			if object.Type().HasAttribute(key.AsString()) {
				value = object.GetAttr(key.AsString())
			}
			return value.WithMarks(marks, keyMarks), nil
		},
	})
}

// quantifier returns a function over a list of booleans that behaves like anytrue if decisive is true, and like alltrue
// otherwise. Null counts as false.
func quantifier(decisive bool) function.Function {
	return function.New(&function.Spec{
		Params: []function.Parameter{{Name: "list", Type: cty.List(cty.Bool)}},
		Type:   function.StaticReturnType(cty.Bool),
		Impl: func(args []cty.Value, _ cty.Type) (cty.Value, error) {
			if !args[0].IsWhollyKnown() {
				return cty.UnknownVal(cty.Bool), nil
			}
			found := slices.ContainsFunc(args[0].AsValueSlice(), func(v cty.Value) bool {
				return v.RawEquals(cty.True) == decisive
			})
			return cty.BoolVal(found == decisive), nil
		},
	})
}

func textPredicate(predicate func(text, part string) bool) function.Function {
	return function.New(&function.Spec{
		Params: []function.Parameter{{Name: "text", Type: cty.String}, {Name: "part", Type: cty.String}},
		Type:   function.StaticReturnType(cty.Bool),
		Impl: func(args []cty.Value, _ cty.Type) (cty.Value, error) {
			return cty.BoolVal(predicate(args[0].AsString(), args[1].AsString())), nil
		},
	})
}

// external marks values from the environment or from a file. Such a value may be a secret, because the spec itself does
// not contain it.
const external mark = "external"

// private marks values that may be secrets although they are not declared sensitive: file contents, and variables whose
// names suggest a secret.
const private mark = "private"

// sensitive marks the values of sensitive variables.
const sensitive mark = "sensitive"

type mark string

// envFunction returns the function env. A nil lookup is an empty environment. A value from the environment is marked,
// but a default is not, because the spec itself contains it.
func envFunction(lookup func(string) (string, bool)) function.Function {
	return function.New(&function.Spec{
		Description: "the value of an environment variable, or of the second argument when it is not set",
		Params:      []function.Parameter{{Name: "name", Type: cty.String}},
		VarParam:    &function.Parameter{Name: "default", Type: cty.String},
		Type:        function.StaticReturnType(cty.String),
		Impl: func(args []cty.Value, _ cty.Type) (cty.Value, error) {
			if len(args) > 2 {
				return cty.NilVal, function.NewArgErrorf(2, "env takes a name and at most one default")
			}
			name := args[0].AsString()
			if isCredential(name) {
				return cty.NilVal, function.NewArgErrorf(0,
					"%s is a credential of ramd or ramctrl, which a spec may not read; use a variable with another name",
					name)
			}
			if lookup != nil {
				if text, found := lookup(name); found {
					value := cty.StringVal(text).Mark(external)
					if spec.IsSecretName(name) {
						value = value.Mark(private)
					}
					return value, nil
				}
			}
			if len(args) == 2 {
				return args[1], nil
			}
			return cty.NilVal, function.NewArgErrorf(0,
				"environment variable %s is not set; export it, or give a default: env(%q, \"...\")", name, name)
		},
	})
}

// isCredential reports whether an environment variable contains a credential of ramd or ramctrl, such as an object
// store key. Permission to change the spec must not give access to it.
func isCredential(name string) bool {
	family, _, _ := strings.Cut(strings.ToUpper(name), "_")
	return slices.Contains([]string{"AWS", "AZURE", "GOOGLE", "RAM", "RAMD"}, family) && credentialName.MatchString(name)
}

var credentialName = regexp.MustCompile(`(?i)secret|token|password|key|sas|credential|connection_string`)

// maxIncludedBytes is the size of the largest file that file() reads. Specs are replicated, so they must stay small.
const maxIncludedBytes = 1 << 20

// fileFunction returns the function file for expressions in the spec file called name. Paths are relative to its
// directory.
func fileFunction(name string, read func(string) ([]byte, error)) function.Function {
	return function.New(&function.Spec{
		Description: "the text of a file, whose path is relative to the spec file",
		Params:      []function.Parameter{{Name: "path", Type: cty.String}},
		Type:        function.StaticReturnType(cty.String),
		Impl: func(args []cty.Value, _ cty.Type) (cty.Value, error) {
			path := args[0].AsString()
			if path == "" {
				return cty.NilVal, function.NewArgErrorf(0, "the path is empty")
			}
			if read == nil {
				return cty.NilVal, function.NewArgErrorf(0, "file() is not available here")
			}
			if !filepath.IsAbs(path) {
				path = filepath.Join(filepath.Dir(name), path)
			}
			text, err := read(path)
			if err != nil {
				return cty.NilVal, function.NewArgErrorf(0, "%v; the path is relative to the spec file", err)
			}
			if len(text) > maxIncludedBytes || !utf8.Valid(text) {
				return cty.NilVal, function.NewArgErrorf(0, "%s is not a text file of at most 1 MB", path)
			}
			return cty.StringVal(string(text)).WithMarks(cty.NewValueMarks(external, private)), nil
		},
	})
}

func cidrHostFunction() function.Function {
	return function.New(&function.Spec{
		Description: "the n-th address of a network",
		Params:      []function.Parameter{{Name: "prefix", Type: cty.String}, {Name: "n", Type: cty.Number}},
		Type:        function.StaticReturnType(cty.String),
		Impl: func(args []cty.Value, _ cty.Type) (cty.Value, error) {
			prefix, err := netip.ParsePrefix(args[0].AsString())
			if err != nil {
				return cty.NilVal, function.NewArgErrorf(0, "write a network such as \"10.0.0.0/24\"")
			}
			n, accuracy := args[1].AsBigFloat().Int(nil)
			if accuracy != big.Exact {
				return cty.NilVal, function.NewArgErrorf(1, "must be a whole number")
			}
			address, err := addressIn(prefix.Masked(), n)
			if err != nil {
				return cty.NilVal, function.NewArgError(1, err)
			}
			return cty.StringVal(address.String()), nil
		},
	})
}

// addressIn returns the nth address of a network, counted from 0. A negative n counts from the end: -1 is the last
// address.
func addressIn(network netip.Prefix, n *big.Int) (netip.Addr, error) {
	size := new(big.Int).Lsh(big.NewInt(1), uint(network.Addr().BitLen()-network.Bits()))
	offset := new(big.Int).Set(n)
	if n.Sign() < 0 {
		offset.Add(offset, size)
	}
	if offset.Sign() < 0 || offset.Cmp(size) >= 0 {
		return netip.Addr{}, fmt.Errorf("%s has no address number %s", network, n)
	}
	base := new(big.Int).SetBytes(network.Addr().AsSlice())
	raw := base.Add(base, offset).FillBytes(make([]byte, network.Addr().BitLen()/8))
	address, _ := netip.AddrFromSlice(raw)
	return address, nil
}
