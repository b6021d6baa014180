'use strict';
// Live pages. The stream says when to look; the page is then fetched again, and its parts with data-live follow.
(() => {
  const { body, documentElement: root } = document;
  const address = body.dataset.stream;
  if (!address) return;
  const CONTROLS = 'a, button, summary, details, input, select, textarea';
  let stream, timer, request, waiting, pressed, releasing, wanted, ended;
  let earliest = 0, failures = 0, leaving = 0;
  let told = performance.now();

  // Names each control of a part so that it is found again in the next version. Figures in a summary may change.
  function controls(part) {
    const all = new Map();
    for (const e of [part, ...part.querySelectorAll(CONTROLS)]) {
      const summary = e.matches('details, summary') && e.closest('details').firstElementChild.textContent.replace(/[\d.,]/g, '');
      const form = e.form && [e.form.getAttribute('action'), ...[...e.form.querySelectorAll('[type=hidden]')].map((f) => f.value)];
      let key = e.id || [e.localName, e.getAttribute('href'), e.name, e.value, summary, form].join();
      while (all.has(key)) key += '+';
      all.set(key, e);
    }
    return all;
  }

  // Changes only what differs. A control is never turned into another one under a person's hand.
  function patch(old, now) {
    if (old.isEqualNode(now)) return;
    const alike = old instanceof Element && old.nodeName === now.nodeName && old.childNodes.length === now.childNodes.length;
    if (!alike || old.matches('a, form, button, input, select, textarea')) return old.replaceWith(now);
    for (const name of old.getAttributeNames()) if (!now.hasAttribute(name)) old.removeAttribute(name);
    for (const { name, value } of now.attributes) if (old.getAttribute(name) !== value) old.setAttribute(name, value);
    const children = [...now.childNodes];
    [...old.childNodes].forEach((child, n) => patch(child, children[n]));
  }

  function show(page) {
    for (const { id } of document.querySelectorAll('[data-live]')) {
      const [old, now] = [document, page].map((one) => one.getElementById(id));
      if (!old || !now) continue;
      const before = controls(old);
      for (const [key, e] of controls(now)) if (e.matches('details') && before.has(key)) e.open = before.get(key).open;
      const focus = [...before].find(([, e]) => e === document.activeElement)?.[0];
      patch(old, now);
      if (focus) controls(document.getElementById(id)).get(focus)?.focus({ preventScroll: true });
    }
    document.title = page.title;
    for (const mark of ['data-busy', 'data-follow']) body.toggleAttribute(mark, page.body.hasAttribute(mark));
  }

  // No reload, which would send a form again, and not while the answer to a form is on its way.
  function go(to = location.href.split('#')[0]) {
    if (performance.now() > leaving) location.replace(to);
    plan(5000);
  }

  function end(page) {
    show(page);
    ended = true;
    stream?.close();
  }

  function answered(asked, took) {
    const { status, response, responseURL } = request;
    request = null;
    // A page that is slow to draw is asked for less often.
    earliest = performance.now() + Math.min(Math.max(900, 3 * took), 10000);
    if (status === 200 && responseURL !== asked) return go(responseURL);
    if (status >= 400 && status < 500 && status !== 429) return go();
    const good = status === 200 && response?.body;
    failures = good ? 0 : failures + 1;
    root.dataset.line = failures > 1 ? 'lost' : 'live';
    // The last page of a recovery: its server ends now.
    if (good && !response.body.dataset.stream) return end(response);
    if (good && pressed) waiting = response;
    else if (good) show(response);
    plan(wanted ? 0 : failures === 1 || (good && 'busy' in body.dataset) ? 1500 : good && stream?.readyState === 1 ? 30000 : 5000);
  }

  // The parameter `auto` keeps a look from counting as use.
  function look() {
    listen();
    if (!('follow' in body.dataset)) return plan(30000);
    const [asked, begun] = [new URL(`?auto&lang=${root.lang}&${location.search.slice(1)}`, location).href, performance.now()];
    wanted = waiting = null;
    request = Object.assign(new XMLHttpRequest(), { onloadend: () => answered(asked, performance.now() - begun) });
    request.open('GET', asked);
    request.setRequestHeader('Accept', 'text/html');
    Object.assign(request, { responseType: 'document', timeout: 25000 }).send();
  }

  function plan(ms) {
    clearTimeout(timer);
    if (request) wanted = true;
    else if (!document.hidden && !ended) timer = setTimeout(look, Math.max(ms, earliest - performance.now()));
  }

  // A browser has six connections to a server, so a hidden page gives its own back.
  function listen() {
    if (document.hidden || ended) return stream?.close();
    if (stream && stream.readyState !== EventSource.CLOSED) return;
    stream = new EventSource(address);
    stream.onmessage = ({ data }) => (data === 'out' ? go() : plan(0));
    stream.onerror = () => plan(stream.readyState === EventSource.CLOSED ? 5000 : 0);
  }

  // A button that went between press and release would lose its click, which a touch sends a little later.
  function release() {
    pressed = false;
    if (waiting) show(waiting);
    waiting = null;
  }

  function use({ type, key, button }) {
    if ((type === 'pointerdown' && !button) || key === ' ') {
      clearTimeout(releasing);
      pressed = true;
    }
    if (performance.now() - told < 60000) return;
    told = performance.now();
    navigator.sendBeacon(address);
  }

  for (const type of ['pointerdown', 'keydown', 'wheel']) addEventListener(type, use, { capture: true, passive: true });
  for (const type of ['pointerup', 'pointercancel', 'keyup', 'blur']) addEventListener(type, () => {
    clearTimeout(releasing);
    releasing = setTimeout(release, 300);
  });
  addEventListener('beforeunload', () => { leaving = performance.now() + 10000; });
  document.addEventListener('visibilitychange', () => { listen(); plan(1000); });
  listen();
  plan(5000);
})();
