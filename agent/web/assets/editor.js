// Submits the text editor and its review in the background. A draft therefore survives a failed
// request, and stays out of the browser's history.
(() => {
  'use strict';
  const PATH = '/edit/text';
  const ANSWER_MS = 60000;
  const formOf = page => page.querySelector(`form[action="${PATH}"]`);
  let form = formOf(document);
  if (!form) return;
  const area = () => form.querySelector('textarea');
  const create = (tag, properties) => Object.assign(document.createElement(tag), properties);
  const original = form.elements.text.value;
  let isLeaving = false;
  let editor = form;

  const numberLines = marked => {
    const numbers = form.querySelector('#line-numbers');
    const lines = area().value.split('\n');
    // The marks stay until lines move.
    if (lines.length === numbers.children.length) return;
    numbers.replaceChildren();
    for (let line = 1; line <= lines.length; line++) {
      numbers.append(create(marked.includes(line) ? 'mark' : 'span', { textContent: line }));
    }
    numbers.scrollTop = area().scrollTop;
  };
  const goToLine = line => {
    const start = area().value.split('\n', line - 1).reduce((sum, text) => sum + text.length + 1, 0);
    area().setSelectionRange(start, start);
    area().focus({ preventScroll: true });
    area().scrollTop = (line - 4) * parseFloat(getComputedStyle(area()).lineHeight);
  };
  const prepare = () => {
    if (!area()) return;
    editor = form;
    const marked = [...form.querySelectorAll('[data-line]')].map(link => Number(link.dataset.line));
    numberLines(marked);
    area().oninput = () => numberLines([]);
    area().onscroll = ({ target }) => { target.previousElementSibling.scrollTop = target.scrollTop; };
    if (marked.length) goToLine(marked[0]);
  };
  const report = (...parts) => {
    form.querySelector('#not-sent')?.remove();
    const note = create('p', { id: 'not-sent', className: 'note bad', role: 'alert' });
    note.append(...parts);
    form.querySelector('.buttons').before(note);
    note.scrollIntoView({ block: 'nearest' });
  };
  const show = fresh => {
    form.replaceWith(fresh);
    form = fresh;
    // The review has a history entry, so that the browser's Back button leads to the editor.
    if (!area() && !history.state) history.pushState('review', '');
    if (area() && history.state) history.back();
    scrollTo(0, 0);
    prepare();
  };
  // This needs no request, so the text can be copied even if the node has failed.
  const returnToEditor = () => {
    editor.querySelectorAll('#not-sent, .refusal, #line-numbers > *').forEach(old => old.remove());
    editor.inert = false;
    show(editor);
  };

  const request = async options => {
    const answer = await fetch(PATH, { ...options, headers: { accept: 'text/html' }, signal: AbortSignal.timeout(ANSWER_MS) });
    const page = new DOMParser().parseFromString(await answer.text(), 'text/html');
    page.querySelector('form noscript')?.remove();
    return { answer, page };
  };
  const send = async body => {
    // A new sign-in has another CSRF token.
    const current = await request();
    if ([401, 403].includes(current.answer.status)) {
      const link = create('a', { href: '/sign-in', target: '_blank', textContent: 'Sign in as an admin in a new tab' });
      return report('Your session has ended, or you are no longer an admin. Your text is kept. ', link, ', then try again here.');
    }
    body.set('token', current.page.querySelector('[name=token]')?.value ?? body.get('token'));
    const { answer, page } = await request({ method: 'POST', body });
    if (formOf(page) && !answer.redirected) return show(formOf(page));
    if (!answer.redirected) return report(`The request failed with HTTP status ${answer.status}. Your text is kept. Try again.`);
    isLeaving = true;
    location.replace(answer.url);
  };
  const submit = async step => {
    if (form.inert) return;
    if (step === 'back') return returnToEditor();
    const body = new URLSearchParams(new FormData(form));
    body.set('step', step);
    const size = String(new URLSearchParams({ text: body.get('text') })).length;
    if (area() && size > Number(area().dataset.max)) return report(area().dataset.tooLarge.replaceAll('`', ''));
    // The answer would replace what is typed in the meantime.
    form.inert = true;
    await send(body).catch(() => report('The node did not answer. Your text is kept. Try again.'));
    form.inert = false;
  };

  addEventListener('submit', event => {
    if (event.target !== form) return;
    event.preventDefault();
    submit(event.submitter.value);
  });
  addEventListener('click', event => {
    // A jump to an anchor fires popstate, which would leave the review.
    if (!area() && event.target.matches('a[href^="#"]')) {
      event.preventDefault();
      return form.querySelector('summary, button').focus();
    }
    if (!event.target.dataset.line) return;
    event.preventDefault();
    goToLine(Number(event.target.dataset.line));
    area().scrollIntoView({ block: 'nearest' });
  });
  addEventListener('popstate', () => { if (!area()) submit('back'); });
  addEventListener('beforeunload', event => {
    if (!isLeaving && form.elements.text.value !== original) event.preventDefault();
  });
  // A reload keeps the state of the review's entry.
  history.replaceState(null, '');
  history.scrollRestoration = 'manual';
  prepare();
})();
