// Package browser drives a headless Chromium for tests, with chromedp.
package browser

import (
	"context"
	"os"
	"os/exec"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/cdproto/browser"
	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/input"
	"github.com/chromedp/cdproto/log"
	"github.com/chromedp/cdproto/network"
	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
)

// Page is one tab. Its methods fail the test if the browser returns an error.
type Page struct {
	t   testing.TB
	ctx context.Context // the tab's context

	mu       sync.Mutex // guards the following fields
	errors   []string
	requests []string
}

// timeout limits one command, and the wait for a condition.
const timeout = time.Minute

// Find returns the path of an installed Chromium or Chrome, or false if there is none.
func Find() (string, bool) {
	for _, name := range []string{"chromium", "chromium-browser", "google-chrome"} {
		if path, err := exec.LookPath(name); err == nil {
			return path, true
		}
	}
	return "", false
}

// Open starts a browser with an empty page. The browser exits when the test ends.
func Open(t testing.TB, program string) *Page {
	t.Helper()
	options := append(chromedp.DefaultExecAllocatorOptions[:], chromedp.ExecPath(program), chromedp.StartTimeout(timeout),
		chromedp.NoSandbox, chromedp.DisableGPU, chromedp.IgnoreCertErrors, chromedp.Flag("disable-component-update", true))
	allocator, stop := chromedp.NewExecAllocator(context.Background(), options...)
	t.Cleanup(stop)
	p := &Page{t: t}
	p.ctx, stop = chromedp.NewContext(allocator, chromedp.WithListener(p.record))
	t.Cleanup(stop)
	if err := chromedp.Do(p.ctx); err != nil { // the browser lives as long as the context of its first action
		t.Fatal(err)
	}
	return p
}

func (p *Page) record(event any) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch event := event.(type) {
	case *runtime.EventExceptionThrown:
		p.errors = append(p.errors, (&chromedp.ExceptionError{ExceptionDetails: event.ExceptionDetails}).Error())
	case *network.EventRequestWillBeSent:
		p.requests = append(p.requests, event.Request.URL)
	case *log.EventEntryAdded:
		if event.Entry.Source == log.EntrySourceSecurity {
			p.errors = append(p.errors, event.Entry.Text)
		}
	}
}

// Errors returns the page's uncaught exceptions and content security policy violations.
func (p *Page) Errors() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.errors)
}

// Requests returns the URLs that the tab has requested.
func (p *Page) Requests() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.requests)
}

// run executes an action. name identifies it in failure messages.
func run[T any](p *Page, name string, action chromedp.Action[T]) T {
	p.t.Helper()
	ctx, cancel := context.WithTimeout(p.ctx, timeout)
	defer cancel()
	result, err := chromedp.Run(ctx, action)
	if err != nil {
		p.t.Fatalf("%s: %v", name, err)
	}
	return result
}

// call sends a command of the DevTools protocol for which chromedp has no action.
func call[P, R any](p *Page, command cdp.Command[P, R], params P) {
	p.t.Helper()
	run(p, string(command.Method), func(ctx context.Context, _ *chromedp.Target) (R, error) {
		return chromedp.Call(ctx, command, params)
	})
}

// In makes the methods report to a subtest, until it ends.
func (p *Page) In(subtest testing.TB) {
	whole := p.t
	p.t = subtest
	subtest.Cleanup(func() { p.t = whole })
}

// Goto opens a URL, and waits until the page has loaded.
func (p *Page) Goto(url string) {
	p.t.Helper()
	run(p, "open "+url, chromedp.Navigate(url))
}

// Eval returns the value of a JavaScript expression as a string. It waits if the value is a promise.
func (p *Page) Eval(expression string) string {
	p.t.Helper()
	return run(p, expression, chromedp.Evaluate[string]("(async () => String(await ("+expression+")))()",
		chromedp.EvalAwaitPromise, func(params *runtime.EvaluateParams) { params.UserGesture = new(true) }))
}

// Inject runs a script file in the page, regardless of the page's content security policy.
func (p *Page) Inject(path string) {
	p.t.Helper()
	script, err := os.ReadFile(path)
	if err != nil {
		p.t.Fatal(err)
	}
	run(p, "run "+path, chromedp.Evaluate[bool](string(script)+"\n;true"))
}

// Await waits until a JavaScript expression is true.
func (p *Page) Await(description, expression string) {
	p.t.Helper()
	for deadline := time.Now().Add(timeout); p.Eval("!!("+expression+")") != "true"; time.Sleep(50 * time.Millisecond) {
		if time.Now().After(deadline) {
			p.t.Fatalf("timed out after %s waiting until %s\nThe page shows:\n%s", timeout, description,
				p.Eval("document.body.innerText"))
		}
	}
}

// Type inserts text into the focused element.
func (p *Page) Type(text string) {
	p.t.Helper()
	call(p, input.InsertText, input.InsertTextParams{Text: text})
}

// Press presses a key: Tab, Enter, Escape or Home.
func (p *Page) Press(key string) {
	p.t.Helper()
	keys := map[string]string{"Tab": kb.Tab, "Enter": kb.Enter, "Escape": kb.Escape, "Home": kb.Home}
	run(p, "press "+key, chromedp.KeyEvent(keys[key]))
}

// Clipboard returns the text in the browser's clipboard.
func (p *Page) Clipboard() string {
	p.t.Helper()
	call(p, browser.SetPermission, browser.SetPermissionParams{
		Permission: &browser.PermissionDescriptor{Name: "clipboard-read"}, Setting: browser.PermissionSettingGranted,
	})
	return p.Eval("navigator.clipboard.readText()")
}

// SetTimeZone emulates a time zone, such as "Asia/Kolkata".
func (p *Page) SetTimeZone(name string) {
	p.t.Helper()
	call(p, emulation.SetTimezoneOverride, emulation.SetTimezoneOverrideParams{TimezoneID: name})
}

// Screen describes an emulated display. Width and Height are in CSS pixels.
type Screen struct {
	Width, Height int
	Phone, Dark   bool
}

// Use emulates the given screen.
func (p *Page) Use(s Screen) {
	p.t.Helper()
	scheme := map[bool]string{true: "dark", false: "light"}[s.Dark]
	var options []chromedp.EmulateViewportOption
	if s.Phone {
		options = append(options, chromedp.EmulateMobile)
	}
	run(p, "set the viewport", chromedp.EmulateViewport(int64(s.Width), int64(s.Height), options...))
	call(p, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{
		Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: scheme}},
	})
}

// Save writes a PNG screenshot of the whole page to path.
func (p *Page) Save(path string) {
	p.t.Helper()
	const png = 100 // any other quality selects JPEG
	p.write(path, run(p, "screenshot", chromedp.FullScreenshot(png)))
}

// SaveVisible is like Save, but writes only the part that is visible without scrolling.
func (p *Page) SaveVisible(path string) {
	p.t.Helper()
	p.write(path, run(p, "screenshot", chromedp.CaptureScreenshot()))
}

func (p *Page) write(path string, content []byte) {
	p.t.Helper()
	if err := os.WriteFile(path, content, 0o644); err != nil {
		p.t.Fatal(err)
	}
}
