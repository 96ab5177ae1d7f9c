package hclspec

import (
	"errors"
	"regexp"
	"strconv"
	"strings"

	"github.com/zclconf/go-cty/cty"
	"github.com/zclconf/go-cty/cty/function"
	"github.com/zclconf/go-cty/cty/function/stdlib"
)

// Limits on the result of one function call. Most functions return about as much data as they receive. The functions in
// boundedFunctions could make an arbitrarily large allocation, so the size of their result is estimated before the
// call.
const (
	maxTextBytes = 1 << 20
	maxElements  = 10_000
)

// boundedFunctions returns the functions whose results can be far larger than their arguments.
func boundedFunctions() map[string]function.Function {
	return map[string]function.Function{
		"format":        bounded(stdlib.FormatFunc, formattedBytes),
		"formatlist":    bounded(stdlib.FormatListFunc, formattedBytes),
		"indent":        bounded(stdlib.IndentFunc, indentedBytes),
		"join":          bounded(stdlib.JoinFunc, joinedBytes),
		"regex_replace": bounded(stdlib.RegexReplaceFunc, regexReplacedBytes),
		"replace":       bounded(stdlib.ReplaceFunc, replacedBytes),
		"setproduct":    bounded(stdlib.SetProductFunc, productBytes),
	}
}

// bounded wraps f so that it fails if the estimated size of its result exceeds maxTextBytes.
func bounded(f function.Function, estimate func(args []cty.Value) float64) function.Function {
	return function.New(&function.Spec{
		Description: f.Description(),
		Params:      f.Params(),
		VarParam:    f.VarParam(),
		Type:        f.ReturnTypeForValues,
		Impl: func(args []cty.Value, _ cty.Type) (cty.Value, error) {
			// cty panics if a marked value, such as a sensitive one, is read, so the estimate gets unmarked copies.
			bare := make([]cty.Value, len(args))
			for i, arg := range args {
				bare[i], _ = arg.UnmarkDeep()
			}
			if estimate(bare) > maxTextBytes {
				return cty.NilVal, errors.New("its result would be too large for a spec")
			}
			return f.Call(args)
		},
	})
}

// formattedBytes estimates the result of format or formatlist. formatlist repeats the format for each element of its
// longest list.
func formattedBytes(args []cty.Value) float64 {
	format := textOf(args[0])
	total := float64(len(format))
	for _, width := range formatWidth.FindAllString(format, -1) {
		n, _ := strconv.ParseFloat(width, 64) // overflow yields +Inf
		total += n
	}
	values, lists := 0.0, 1.0
	for _, arg := range args[1:] {
		values += sizeOf(arg)
		lists = max(lists, lengthOf(arg))
	}
	// Each verb may reuse the same argument: %[1]s.
	return total*lists + float64(strings.Count(format, "%"))*values
}

// formatWidth matches the widths and precisions in a format, and any other digits.
var formatWidth = regexp.MustCompile(`[0-9]+`)

func indentedBytes(args []cty.Value) float64 {
	text := textOf(args[1])
	return float64(len(text)) + numberOf(args[0])*float64(strings.Count(text, "\n"))
}

func joinedBytes(args []cty.Value) float64 {
	total := 0.0
	for _, list := range args[1:] {
		total += sizeOf(list) + lengthOf(list)*float64(len(textOf(args[0])))
	}
	return total
}

func replacedBytes(args []cty.Value) float64 {
	text := textOf(args[0])
	return float64(len(text)) + float64(strings.Count(text, textOf(args[1])))*float64(len(textOf(args[2])))
}

func regexReplacedBytes(args []cty.Value) float64 {
	text, by := textOf(args[0]), textOf(args[2])
	pattern, err := regexp.Compile(textOf(args[1]))
	if err != nil {
		return 0 // the function reports the error
	}
	found := len(pattern.FindAllStringIndex(text, -1))
	// Each $ may expand to the whole match.
	return float64(len(text))*float64(1+strings.Count(by, "$")) + float64(found)*float64(len(by))
}

// productBytes scales the number of elements so that maxElements corresponds to maxTextBytes.
func productBytes(args []cty.Value) float64 {
	total := 1.0
	for _, arg := range args {
		total *= lengthOf(arg)
	}
	return total * maxTextBytes / maxElements
}

func textOf(v cty.Value) string {
	if v.Type() != cty.String || !v.IsKnown() || v.IsNull() {
		return ""
	}
	return v.AsString()
}

func numberOf(v cty.Value) float64 {
	if v.Type() != cty.Number || !v.IsKnown() || v.IsNull() {
		return 0
	}
	n, _ := v.AsBigFloat().Float64()
	return n
}

func lengthOf(v cty.Value) float64 {
	if !v.IsKnown() || v.IsNull() || !v.CanIterateElements() {
		return 1
	}
	return float64(v.LengthInt())
}

// sizeOf returns the total length of the strings in v.
func sizeOf(v cty.Value) float64 {
	total := 0.0
	_ = cty.Walk(v, func(_ cty.Path, v cty.Value) (bool, error) {
		total += float64(len(textOf(v)))
		return total <= maxTextBytes, nil
	})
	return total
}
