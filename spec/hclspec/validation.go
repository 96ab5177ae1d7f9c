package hclspec

import (
	"fmt"
	"strings"

	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/zclconf/go-cty/cty"
)

// rule is a validation block of a variable.
//
// See https://developer.hashicorp.com/terraform/language/values/variables#custom-validation-rules.
type rule struct{ condition, message hclsyntax.Expression }

// readRules reads the validation blocks of a variable block, without evaluating them.
func readRules(b *block) (rules []rule) {
	b.repeated("validation", func(body *block) {
		body.require("condition", "condition = var.size > 0")
		body.require("error_message", `error_message = "The size must be positive."`)
		if condition, message := body.take("condition"), body.take("error_message"); condition != nil && message != nil {
			rules = append(rules, rule{condition.Expr, message.Expr})
		}
	})
	return rules
}

// validate checks the rules of a variable, and reports whether its value may be used. A rule can refer to all variables
// of its scope. A violation is reported where the value was given.
func (r *reader) validate(v *variable) bool {
	valid := true
	for _, rule := range v.rules {
		result, ok := r.eval(rule.condition)
		if !ok {
			valid = false
			continue
		}
		result, _ = result.UnmarkDeep()
		if result.Type() != cty.Bool || result.IsNull() {
			r.errorAt(rule.condition.Range(), "write a comparison, or can(...)", "the condition must be true or false")
			valid = false
			continue
		}
		if result.False() {
			report := r.errorAt
			// secretAt omits the source line, which may show the value.
			if r.scope.variables[v.name].HasMarkDeep(sensitive) {
				report = r.secretAt
			}
			report(v.givenAt, fmt.Sprintf("correct the value; the rule is at %s", formatPosition(rule.condition.Range())),
				"invalid value for variable %q: %s", v.name, r.ruleMessage(rule))
			valid = false
		}
	}
	return valid
}

// ruleMessage returns the error_message of a rule on one line, or a substitute if it is unusable or may contain a
// secret.
func (r *reader) ruleMessage(rule rule) string {
	message, ok := r.eval(rule.message)
	if message.HasMarkDeep(sensitive) || message.HasMarkDeep(private) {
		return "the error message is not shown, because it may contain a secret"
	}
	message, _ = message.UnmarkDeep()
	if !ok || textOf(message) == "" {
		return "the condition is false"
	}
	return strings.Join(strings.Fields(message.AsString()), " ")
}
