// Runs the failover drill. The page is never reloaded, because any node may be down at any moment.
(() => {
  'use strict';
  const find = selector => document.querySelector(selector);

  // A download leaves the page as it is, with its passphrases and earlier errors.
  find('#backup form')?.addEventListener('submit', ({ target: form }) => setTimeout(() => {
    form.reset();
    // An empty form would cancel a download that has not begun yet.
    form.elements.passphrase.required = true;
    for (const error of form.querySelectorAll('.error, .note')) error.remove();
    for (const field of form.elements) field.removeAttribute('aria-invalid');
  }));

  // Only the plan that is shown can be confirmed.
  const start = find('#start button');
  if (start) {
    const check = () => {
      start.disabled = ['node', 'step'].some(name => find('#scope').elements[name].value !== start.form.elements[name].value);
    };
    find('#scope').addEventListener('change', check);
    addEventListener('pageshow', check);
    check();
  }

  const controls = find('#controls');
  if (!controls) return;
  // A reply has a heartbeat, so this much silence means that its node has lost the VIP. The limit
  // grows with each failure, for slow networks.
  const SILENCE_MS = 1500, SILENCE_MAX_MS = 8000;
  // A node that has just restarted can refuse a valid session for a moment.
  const REFUSALS_MAX = 20;
  const say = text => Object.assign(find('#contact'), { textContent: text, hidden: !text });
  let stop = '';
  find('#stop').addEventListener('click', ({ target }) => {
    stop = '1';
    Object.assign(target, { disabled: true, textContent: 'Stopping after this step…' });
  });

  const post = async (state, patience) => {
    const abort = new AbortController(), decoder = new TextDecoder();
    let timer, text = '';
    const heard = () => { clearTimeout(timer); timer = setTimeout(() => abort.abort(), patience); };
    heard();
    try {
      const body = new URLSearchParams({ token: controls.dataset.token, state, stop });
      // A request that accepts HTML gets no challenge, which would open a password prompt.
      const answer = await fetch('/tools/drill/advance', { method: 'POST', body, headers: { accept: 'text/html' }, signal: abort.signal });
      for (const reader = answer.body.getReader(); ;) {
        heard();
        const { done, value } = await reader.read();
        if (done) break;
        text += decoder.decode(value, { stream: true });
      }
      const page = new DOMParser().parseFromString(text, 'text/html');
      const reason = (page.querySelector('main p') ?? page.body).textContent.trim();
      return { next: page.getElementById('progress'), refusal: answer.status < 500 && reason };
    } catch {
      return {};
    } finally {
      clearTimeout(timer);
    }
  };

  const run = async () => {
    for (let failures = 0, refusals = 0, state; (state = find('#progress').dataset.state);) {
      const { next, refusal } = await post(state, Math.min(SILENCE_MS * (failures + 1), SILENCE_MAX_MS));
      if (next) {
        find('#progress').replaceWith(next);
        failures = refusals = 0;
        say('');
      } else if (refusal && ++refusals > REFUSALS_MAX) {
        return say(`The drill has stopped, and the cluster moves the VIP back to its initial owner within a minute. The node answered: ${refusal}`);
      } else {
        say(++failures < 20 ? 'Waiting for a node to answer. This is normal during a drill.'
          : 'No node answers at this address, so no further step starts. This page keeps trying. Check the cluster with ha-cli status.');
        await new Promise(resume => setTimeout(resume, 500));
      }
    }
  };
  const warn = event => event.preventDefault();
  addEventListener('beforeunload', warn);
  // A reload now asks for a new plan, and does not send the confirmation again.
  history.replaceState(null, '', location.href);
  run().finally(() => { removeEventListener('beforeunload', warn); controls.remove(); });
})();
