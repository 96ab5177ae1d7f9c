package scaffold

import "strings"

// supportedLocalesFile lists the locales that the GNU C library can generate. Not every system has it.
const supportedLocalesFile = "/usr/share/i18n/SUPPORTED"

// isListedLocale reports whether a locale is built in or is in list, which has lines such as "en_US.UTF-8 UTF-8". The
// empty name is ram's default, which is built in.
func isListedLocale(locale, list string) bool {
	name, codeset := splitLocale(locale)
	if name == "" || name == "C" || name == "POSIX" {
		return true
	}
	for line := range strings.Lines(list) {
		entry, entryCodeset, _ := strings.Cut(strings.TrimSpace(line), " ")
		entryName, _ := splitLocale(entry)
		if entryName == name && (codeset == "" || codeset == normalizeCodeset(entryCodeset)) {
			return true
		}
	}
	return false
}

// splitLocale separates the normalized codeset from a name of the form language_TERRITORY.codeset@modifier.
func splitLocale(locale string) (name, codeset string) {
	locale, modifier, hasModifier := strings.Cut(locale, "@")
	name, codeset, _ = strings.Cut(locale, ".")
	if hasModifier {
		name += "@" + modifier
	}
	return name, normalizeCodeset(codeset)
}

// normalizeCodeset returns the same name for spellings such as UTF-8 and utf8.
func normalizeCodeset(codeset string) string {
	return strings.ToLower(strings.NewReplacer("-", "", "_", "").Replace(codeset))
}
