// Shows local times and applies live updates. Without this script, a page reloads every few seconds.
(() => {
  'use strict';
  // The agent sends a heartbeat twice a second. A connection to a dead node only falls silent.
  // Silence is counted in ticks, so that a busy browser does not blame the agent.
  const TICK_MS = 250;
  const STALE_MS = 2500;
  // Later attempts get more time, for slow networks.
  const isRetryDue = ms => [1500, 3000, 5000, 7000].includes(ms) || (ms > 7000 && ms % 5000 === 0);
  // The longest wait for data from an agent that still sends heartbeats.
  const DATA_MS = 8000;
  // The pause between updates when the agent has no stream to spare.
  const LIMITED_MS = 5000;
  // The pause between polls, in a visible tab and in a hidden one.
  const POLL_MS = 1000, HIDDEN_POLL_MS = 5000;
  // A poll that takes longer than this makes the page stale.
  const ANSWER_MS = 2000;
  // A node that has just restarted can refuse a valid session. Further polls with a revoked
  // password would lock the address out.
  const REFUSALS_MAX = 3;
  // A reconnection that takes less time than this is not reported.
  const GRACE_MS = 1500;
  const BANNER_MS = 120000;
  // How long a form that was sent ignores input. After a download, its page is still there.
  const SENT_MS = 10000;
  // The longest wait for the answer to a move of the VIP.
  const MOVE_MS = 60000;
  const LOST = 'Reconnecting… A failover takes a few seconds. If this lasts, open the web UI on a running node.';
  const { body } = document;
  const byId = id => document.getElementById(id);
  const setText = (element, text) => { if (element.textContent !== text) element.textContent = text; };

  // Ages count from the text that the agent sent, because the browser's clock may differ.
  const units = [[86400, 'd', 3600, 'h'], [3600, 'h', 60, 'm'], [60, 'm', 1, 's']];
  const span = seconds => {
    const unit = units.find(([size]) => seconds >= size);
    if (!unit) return seconds + 's';
    const [size, name, smaller, small] = unit;
    const rest = Math.floor(seconds % size / smaller);
    return Math.floor(seconds / size) + name + (rest ? ' ' + rest + small : '');
  };
  const read = text => {
    const size = { d: 86400, h: 3600, m: 60, s: 1 };
    return [...text.matchAll(/(\d+) ?(ms|[dhms])/g)].reduce((sum, [, n, unit]) => sum + n * (size[unit] || 0), 0);
  };
  const began = new WeakMap();
  const updateAges = () => {
    if (body.classList.contains('offline')) return;
    for (const time of document.querySelectorAll('time[data-at]')) {
      if (!began.has(time)) began.set(time, performance.now() - 1000 * read(time.textContent));
      setText(time, span(Math.floor((performance.now() - began.get(time)) / 1000)));
    }
  };

  const zone = Intl.DateTimeFormat().resolvedOptions().timeZone || '';
  const offsetAt = ms => -60000 * new Date(ms).getTimezoneOffset();
  // The end of daylight saving repeats some local times, and only the offset tells them apart.
  const offsetIfRepeated = ms => {
    const setBack = offsetAt(ms - 86400000) - offsetAt(ms + 86400000);
    if (setBack <= 0 || offsetAt(ms - setBack) === offsetAt(ms + setBack)) return '';
    const offset = offsetAt(ms);
    return ` ${offset < 0 ? '-' : '+'}${new Date(Math.abs(offset)).toISOString().slice(11, 16)}`;
  };
  // `from` and `to` select a part of `2026-12-18 22:00:05`.
  const local = (date, from = 0, to = 19) => {
    const ms = date.getTime();
    return new Date(ms + offsetAt(ms)).toISOString().slice(from, to).replace('T', ' ') + offsetIfRepeated(ms);
  };
  // Completes HTML from the agent, before it is compared with the page.
  const enhance = root => {
    for (const time of root.querySelectorAll('time[data-local]')) {
      const date = new Date(time.dateTime);
      if (isNaN(date)) continue;
      time.title = time.textContent;
      time.textContent = time.dataset.local === 'clock' ? local(date, 11, 16) : local(date);
    }
    for (const time of root.querySelectorAll('time[data-at]')) time.title = local(new Date(Number(time.dataset.at)));
    // A zone that the user has typed stays when its form comes back with an error.
    for (const input of root.querySelectorAll('input[name=zone]:is([type=hidden], [value=""])')) input.setAttribute('value', zone);
    for (const label of root.querySelectorAll('span[data-zone]')) label.textContent = ` (${zone || 'local time'})`;
    // A report's month begins at the browser's midnight.
    for (const link of root.querySelectorAll('a[href="/availability"], a[href^="/availability#"]')) {
      link.setAttribute('href', link.getAttribute('href').replace('/availability', `$&?${new URLSearchParams({ zone })}`));
    }
    for (const command of navigator.clipboard ? root.querySelectorAll('pre.command') : []) {
      command.insertAdjacentHTML('afterend', '<button type="button" class="copy small">Copy</button>');
    }
  };
  const parse = html => {
    const template = document.createElement('template');
    template.innerHTML = html;
    enhance(template.content);
    return template.content.firstElementChild;
  };
  addEventListener('click', async ({ target }) => {
    if (target.matches('button.print')) print();
    if (!target.matches('button.copy')) return;
    const copied = navigator.clipboard.writeText(target.previousElementSibling.textContent);
    setText(target, await copied.then(() => 'Copied', () => 'Copying failed'));
  });

  // Makes `old` look like `fresh` but keeps its elements, and with them the focus, the selection,
  // typed text, scroll positions and open details.
  const key = node => node.nodeName + (node.nodeType === Node.ELEMENT_NODE ? ' ' + (node.getAttribute('id') ?? node.dataset.server ?? '') : '');
  const morph = (old, fresh) => {
    if (old.nodeType !== Node.ELEMENT_NODE) return setText(old, fresh.textContent);
    began.delete(old);
    for (const { name } of [...old.attributes]) if (name !== 'open' && !fresh.hasAttribute(name)) old.removeAttribute(name);
    for (const { name, value } of fresh.attributes) if (name !== 'open' && old.getAttribute(name) !== value) old.setAttribute(name, value);
    const unmatched = new Map([...old.childNodes].map(child => [key(child), []]));
    for (const child of old.childNodes) unmatched.get(key(child)).push(child);
    const pairs = [...fresh.childNodes].map(child => [unmatched.get(key(child))?.shift(), child]);
    for (const child of [...unmatched.values()].flat()) child.remove();
    let next = old.firstChild;
    for (const [kept, child] of pairs) {
      if (kept) morph(kept, child);
      if (kept === next) next = next.nextSibling; else old.insertBefore(kept ?? child, next);
    }
  };

  // Changes wait while a button is pressed, so that nothing moves away under the pointer.
  const waiting = [];
  let pressed = 0;
  const flush = () => {
    pressed = 0;
    for (const change of waiting.splice(0)) change();
    updateAges();
  };
  const apply = change => { waiting.push(change); if (!pressed) flush(); };
  const flushIn = ms => () => { clearTimeout(pressed); pressed = setTimeout(flush, ms); };
  addEventListener('pointerdown', flushIn(3000), true);
  for (const end of ['pointerup', 'pointercancel']) addEventListener(end, flushIn(50), true);
  const update = (id, html) => { if (byId(id)) morph(byId(id), parse(html)); };

  // Each icon has its own shape, for users who cannot tell the colours apart.
  const ICONS = {
    good: ['#1a8a52', 'M8 17l6 6 10-13'],
    warning: ['#c77700', 'M16 7v11M16 25v.1'],
    bad: ['#d02b20', 'M10 10l12 12M22 10L10 22'],
    unknown: ['#6b7886', 'M9 16h14'],
  };
  // A guest's page has no pill.
  const pill = byId('top-status');
  const hasStreamedStatus = Boolean(pill?.dataset.tone);
  const isStatusStreamed = () => hasStreamedStatus && !document.hidden;
  const statusOf = element => [element.dataset.tone, element.textContent];
  let lastStatus = pill && statusOf(pill);
  const showStatus = (tone, words) => {
    pill.className = 'badge ' + tone;
    setText(pill, words);
    const title = document.querySelector('title'), icon = document.querySelector('link[rel=icon]');
    setText(title, `${words} · ${title.dataset.page}`);
    const [colour, path] = ICONS[tone] ?? ICONS.unknown;
    const svg = `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 32 32"><rect width="32" height="32" rx="7" fill="${colour}"/><path d="${path}" fill="none" stroke="#fff" stroke-width="4" stroke-linecap="round"/></svg>`;
    const url = 'data:image/svg+xml,' + encodeURIComponent(svg);
    if (icon.href !== url) icon.href = url;
  };

  let heardAt = new Date();
  let doubt = 0;
  let restoreVerdict = null;
  let limitNote = '';
  // The first message has the whole page. On a slow link, the heartbeats wait behind it.
  // A node that dies after its greeting looks the same, so only a repeated attempt gets more time.
  let isLoading = false;
  let greetings = 0;
  // The nodes' names and URLs. A page begins with those of an earlier page.
  let nodes = [];
  try { nodes = JSON.parse(sessionStorage.nodes); } catch { /* None are stored. */ }
  const rememberNodes = fresh => {
    nodes = fresh;
    try { sessionStorage.nodes = JSON.stringify(nodes); } catch { /* Storage is disabled. */ }
  };
  const online = () => {
    clearTimeout(doubt);
    [doubt, heardAt, isLoading, greetings] = [0, new Date(), false, 0];
    if (isStatusStreamed()) showStatus(...lastStatus);
    body.classList.remove('offline');
    setText(byId('connection'), limitNote);
    apply(() => { restoreVerdict?.(); restoreVerdict = null; });
  };
  const offline = why => {
    body.classList.add('offline');
    if (isStatusStreamed()) showStatus('unknown', 'No connection');
    const notice = byId('connection').cloneNode();
    notice.append(`Not updated since ${local(heardAt, 11)}. ${why.replaceAll('`', '')}`);
    for (const [textContent, href] of nodes) notice.append(' ', Object.assign(document.createElement('a'), { textContent, href }));
    morph(byId('connection'), notice);
    apply(() => {
      const verdict = byId('verdict');
      if (!verdict || restoreVerdict) return;
      const known = verdict.cloneNode(true);
      restoreVerdict = () => morph(verdict, known);
      verdict.className = 'verdict unknown';
      verdict.dataset.health = 'critical';
      setText(verdict.querySelector('h1'), 'Connection lost: the state of the services is unknown');
    });
  };
  const suspect = why => { doubt ||= setTimeout(offline, GRACE_MS, why); };
  const get = (url, ms = DATA_MS) => fetch(url, { headers: { accept: 'text/html' }, signal: AbortSignal.timeout(ms) });

  let source = null;
  let retry = 0;
  let silentMs = 0;
  const close = () => { source?.close(); source = null; isLoading = false; clearTimeout(retry); };
  const tick = () => {
    if (!source) return;
    silentMs += TICK_MS;
    if (silentMs === STALE_MS) offline(LOST);
    if (new Date() - heardAt > DATA_MS) suspect(LOST);
    if (isRetryDue(silentMs) && (!isLoading || silentMs > DATA_MS)) watch();
  };
  const addEvent = html => {
    const list = document.querySelector('ol.events');
    list.querySelector('li:not(.event)')?.remove();
    list.prepend(parse(html));
    list.firstElementChild.classList.add('new');
    while (list.children.length > 1000) list.lastElementChild.remove();
  };
  const watch = () => {
    close();
    // Browsers limit the connections per host, so hidden tabs disconnect.
    if (!body.dataset.live || document.hidden) return;
    source = new EventSource(`${body.dataset.live}&${new URLSearchParams({ zone })}`);
    const on = (name, handle) => source.addEventListener(name, e => { silentMs = 0; handle?.(e); });
    on('heartbeat');
    on('hello', e => {
      const hello = JSON.parse(e.data);
      rememberNodes(hello.nodes);
      isLoading = ++greetings > 1;
      limitNote = hello.limited ? `Too many live pages are open, so this one is updated every ${LIMITED_MS / 1000} seconds.` : '';
    });
    on('later', () => { close(); retry = setTimeout(watch, LIMITED_MS); });
    on('alive', online);
    on('trouble', e => suspect(e.data));
    on('out', () => { close(); location.reload(); });
    on('parts', e => {
      const { [pill.id]: status, ...parts } = JSON.parse(e.data);
      if (status) lastStatus = statusOf(parse(status));
      online();
      apply(() => Object.entries(parts).forEach(([id, html]) => update(id, html)));
    });
    on('event', e => {
      online();
      apply(() => addEvent(e.data));
      // Resume from this event when the tab reconnects.
      body.dataset.live = body.dataset.live.replace(/after=\d*/, 'after=' + e.lastEventId);
    });
    source.onerror = async () => {
      suspect(LOST);
      if (source.readyState !== EventSource.CLOSED) return;
      // After an HTTP error, an EventSource neither reconnects nor tells whether the sign-in ended.
      const answer = await get(location.href).catch(() => null);
      if (answer?.redirected || [401, 403].includes(answer?.status)) location.reload();
    };
  };

  // A reload would cancel the navigation to a link that the user has just followed.
  let leftAt = -Infinity;
  addEventListener('beforeunload', () => { leftAt = performance.now(); });
  const isLeaving = () => performance.now() - leftAt < DATA_MS;

  // Follows a long operation. Another node may answer after a failover, so a failure is retried.
  const poll = async () => {
    const late = setTimeout(offline, ANSWER_MS, LOST);
    try {
      const answer = await get(body.dataset.poll);
      if (answer.status >= 500) throw new Error(answer.statusText);
      const page = new DOMParser().parseFromString(await answer.text(), 'text/html');
      const fresh = page.getElementById('progress');
      if (!fresh) return isLeaving() ? setTimeout(poll, POLL_MS) : location.assign(body.dataset.poll);
      online();
      apply(() => update('progress', fresh.outerHTML));
      body.dataset.poll = page.body.dataset.poll ?? '';
    } catch {
      suspect(LOST);
    } finally {
      clearTimeout(late);
    }
    if (body.dataset.poll) setTimeout(poll, POLL_MS);
  };

  // Short requests hold neither a stream nor one of the browser's six connections. This function
  // never reloads the page, which may have a half-filled form.
  let refusals = 0;
  let failures = 0;
  // The agent lengthens the pause if the status is costly.
  let pause = POLL_MS;
  const fetchStatus = async () => {
    const report = (status, isLost) => {
      if (isStatusStreamed()) return;
      showStatus(...status);
      // A page with its own updates reports their loss itself.
      if (body.dataset.live || body.dataset.poll) return;
      if (isLost) offline(LOST); else online();
    };
    const lost = () => report(['unknown', 'No connection'], true);
    const late = setTimeout(lost, ANSWER_MS);
    try {
      // A connection may lead to the former VIP owner, so only every fourth attempt waits for a slow link.
      const answer = await get(`/summary?pause=${pause}`, failures % 4 === 3 ? DATA_MS : STALE_MS);
      if (answer.redirected || [401, 403, 429].includes(answer.status)) {
        refusals++;
        return report(['unknown', 'Signed out']);
      }
      const summary = await answer.json();
      pause = summary.pause;
      rememberNodes(summary.nodes);
      report(statusOf(parse(summary.html)));
      refusals = failures = 0;
    } catch {
      failures++;
      lost();
    } finally {
      clearTimeout(late);
    }
  };
  const followStatus = async () => {
    if (!isStatusStreamed() && refusals < REFUSALS_MAX) await fetchStatus();
    setTimeout(followStatus, document.hidden || refusals ? HIDDEN_POLL_MS : pause);
  };

  // The class is on the body, where a live update does not remove it.
  try { body.classList.toggle('dismissed', 'checklistDismissed' in localStorage); } catch { /* Storage is disabled. */ }
  addEventListener('click', ({ target }) => {
    if (target.id !== 'dismiss') return;
    body.classList.add('dismissed');
    try { localStorage.checklistDismissed = '1'; } catch { /* Storage is disabled. */ }
  });

  // The agent accepts a certificate or a key of this size.
  const FILE_MAX = 32 << 10;
  // DER, PKCS #7 and PFX begin with a long ASN.1 sequence. The agent tells them apart by content.
  const asPem = async (file) => {
    const bytes = new Uint8Array(await file.arrayBuffer());
    const isBinary = bytes[0] === 0x30 && bytes[1] >= 0x80;
    if (!isBinary) return file.text();
    return `-----BEGIN CERTIFICATE-----\n${btoa(String.fromCharCode(...bytes))}\n-----END CERTIFICATE-----\n`;
  };
  addEventListener('change', async ({ target }) => {
    if (!target.dataset.into) return;
    const [file] = target.files;
    target.setCustomValidity(file?.size > FILE_MAX ? 'Choose a file of at most 32 KiB.' : '');
    if (file && target.reportValidity()) byId(target.dataset.into).value = await asPem(file);
  });

  // A form shows only the fields that apply to its chosen kind.
  const showFieldsOfKind = () => {
    for (const field of document.querySelectorAll('[data-kinds]')) {
      field.hidden = !field.dataset.kinds.split(' ').includes(byId('field-kind').value);
    }
  };
  // The Back button restores the choice after this script has run.
  for (const name of ['change', 'pageshow']) addEventListener(name, showFieldsOfKind);
  // The agent would refuse input that the user can no longer see.
  addEventListener('submit', ({ target }) => {
    for (const input of target.querySelectorAll('[data-kinds][hidden] input')) {
      input.value = target.elements[`was.${input.name}`]?.value ?? '';
    }
  });

  // The second click of a double click can hit a button of the next page.
  addEventListener('click', event => { if (event.detail > 1 && event.target.closest('form button')) event.preventDefault(); });
  // A second submission would cancel the answer to the first, such as a download. The check waits
  // for the listeners that send a form themselves.
  addEventListener('submit', event => setTimeout(() => {
    const form = event.target;
    if (event.defaultPrevented || form.getAttribute('method') !== 'post') return;
    form.inert = true;
    const release = () => { form.inert = false; };
    setTimeout(release, SENT_MS);
    addEventListener('pageshow', release, { once: true });
  }));

  // A move of the VIP can end the connection of its own request. A plain submission would then
  // leave the user on the browser's error page.
  addEventListener('submit', async event => {
    const form = event.target;
    if (form.elements.do?.value !== 'lead') return;
    event.preventDefault();
    form.inert = true;
    const request = { method: 'POST', body: new URLSearchParams(new FormData(form)), redirect: 'manual' };
    const answer = await fetch(form.action, { ...request, headers: { accept: 'text/html' }, signal: AbortSignal.timeout(MOVE_MS) }).catch(() => null);
    const text = await answer?.text().catch(() => '') ?? '';
    const refusal = new DOMParser().parseFromString(text, 'text/html').getElementById('main');
    if (refusal) return byId('main').replaceWith(parse(refusal.outerHTML));
    if (answer?.status >= 400) {
      const error = Object.assign(document.createElement('p'), { className: 'bad', role: 'alert', textContent: text });
      if (form.previousElementSibling?.role === 'alert') form.previousElementSibling.remove();
      form.before(error);
      form.inert = false;
      return;
    }
    const deadline = Date.now() + MOVE_MS;
    while (Date.now() < deadline && !await get('/summary', ANSWER_MS).catch(() => null)) await new Promise(resume => setTimeout(resume, POLL_MS));
    location.assign('/');
  });

  // A refused form opens at its top, and on a phone the error is often below the screen.
  const showFirstError = () => {
    const error = document.querySelector('main .error') ?? document.querySelector('main form .bad[role=alert]');
    error?.closest('details')?.setAttribute('open', '');
    error?.closest('.field')?.querySelector('[aria-invalid]')?.focus({ preventScroll: true });
    error?.scrollIntoView({ block: 'center' });
  };

  // A problem card can link to a folded section.
  const unfold = hash => { if (byId(hash.slice(1))?.matches('.fold')) byId(hash.slice(1)).open = true; };
  addEventListener('click', ({ target }) => unfold(target.hash ?? ''));
  unfold(location.hash);

  // A reload or a bookmark must not confirm the change again.
  if (byId('applied')) history.replaceState(null, '', location.pathname);
  // Back and Reload then fetch the form, instead of asking to send it again. The editor has its own history.
  if (document.querySelector('form.edit:not([action="/edit/text"])')) history.replaceState(null, '', location.href);
  // A live page can stay open for days, and must not show a green banner above a later outage.
  setTimeout(apply, BANNER_MS, () => byId('applied')?.remove());

  showFieldsOfKind();
  enhance(document);
  showFirstError();
  setText(byId('time-zone'), zone ? `local time (${zone})` : 'local time');
  updateAges();
  setInterval(updateAges, 1000);
  setInterval(tick, TICK_MS);
  if (body.dataset.poll) setTimeout(poll, POLL_MS);
  if (hasStreamedStatus) showStatus(...lastStatus);
  if (pill) {
    followStatus();
    // A tab that the browser puts to sleep would keep its last icon.
    document.addEventListener('freeze', () => showStatus('unknown', 'Paused'));
    // The user may have signed in again in another tab.
    addEventListener('focus', () => { refusals = Math.min(refusals, REFUSALS_MAX - 1); });
  }
  document.addEventListener('visibilitychange', watch);
  watch();
})();
