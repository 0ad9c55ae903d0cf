// Shows the demo's controls below the page, and keeps them up to date.
(() => {
  'use strict';
  const POLL_MS = 500;
  const make = (tag, properties, ...children) => {
    const element = Object.assign(document.createElement(tag), properties);
    element.append(...children);
    return element;
  };
  const link = (href, text) => make('a', { href }, text);
  // An element is replaced only when it changes, so that no click is lost.
  const show = (parent, ...children) => {
    const fresh = make('div', {}, ...children);
    if (fresh.innerHTML !== parent.innerHTML) parent.replaceChildren(...fresh.childNodes);
  };

  const [servers, jobs, failover] = [make('div', { className: 'servers' }), make('span'), make('span')];
  const isPatching = location.pathname.startsWith('/patch/');
  const advice = isPatching
    ? ['When the node is empty, press Reboot. Then press Return, which waits for the node.']
    : ['Cut the power of the VIP owner, reboot a server, or break an application. Then try Patch, Return and Rebalance ',
      link('/#machines', 'on the Services page'), '. This site stops printing if two servers are off.'];
  // The panel begins closed on the other pages, where it would cover buttons and results.
  const open = location.pathname === '/' || isPatching || !document.querySelector('main');
  const panel = make('details', { id: 'demo', open },
    make('summary', {}, make('b', {}, 'Demo controls.'), ' The printers and their applications are simulated. The three agents are real.'),
    make('p', {}, ...advice),
    servers, make('p', {}, jobs, ' ', failover));
  document.body.append(panel);

  panel.addEventListener('click', ({ target }) => {
    if (target.dataset.path) fetch(`/demo/${target.dataset.path}`, { method: 'POST' }).catch(() => {});
  });
  const button = (server, word, text, properties) => {
    const element = make('button', { type: 'button', ...properties }, text);
    element.dataset.path = `${server.name}/${word}`;
    return element;
  };
  const restores = { className: 'restores' };
  const hangHint = 'The agent restarts a hung service after it has failed two printers.';
  const powerNotes = { on: '', off: ' (off)', 'shutting-down': ' (shutting down)', booting: ' (rebooting)' };
  const showServer = (server, printers) => {
    const id = `demo-${server.name}`;
    const box = document.getElementById(id) ?? servers.appendChild(
      make('div', { id, className: 'machine' }, make('b'), make('div', { className: 'switches' }), make('div', { className: 'printers' })));
    const [title, switches, list] = box.children;
    const disabled = server.power !== 'on';
    const signInNote = { running: '', hung: ' (sign-in hangs)', stopped: ' (sign-in restarts)' }[server.sign_in];
    show(title, server.name + (powerNotes[server.power] || signInNote));
    show(switches,
      server.power === 'off' ? button(server, 'power-on', 'Power on', restores) : button(server, 'power-off', 'Cut power'),
      button(server, 'reboot', 'Reboot', { disabled }),
      !disabled && !server.has_spooler
        ? button(server, 'start-spooler', 'Start spooler', restores)
        : button(server, 'stop-spooler', 'Stop spooler', { disabled }),
      !disabled && server.sign_in === 'hung'
        ? button(server, 'restart-sign-in', 'Restart sign-in', restores)
        : button(server, 'hang-sign-in', 'Hang sign-in', { disabled: disabled || server.sign_in !== 'running', title: hangHint }));
    const own = printers.filter(printer => printer.server === server.name).map(({ address, is_waiting }) =>
      make('a', { href: `/clients?client=${address}`, title: `Find printer ${address}`, className: is_waiting ? 'waiting' : '' },
        address.slice(address.lastIndexOf('.'))));
    const label = server.is_on ? 'Printers:' : 'Last used by:';
    show(list, own.length ? label : 'No printers', ...own.flatMap(printer => [' ', printer]));
  };
  const showState = state => {
    for (const server of state.servers) showServer(server, state.printers);
    const sum = key => state.printers.reduce((total, printer) => total + printer[key], 0);
    show(jobs, `Jobs printed: ${sum('printed')}, of which ${sum('repeated')} needed another attempt.`,
      sum('is_waiting') ? make('span', { className: 'waiting' }, ` Printers that are trying again: ${sum('is_waiting')}.`) : '',
      state.holds_new_jobs ? ' The printers hold new jobs, because only a real network keeps connections when the VIP moves.' : '');
    const last = state.failover;
    if (!last) return;
    const downtime = last.gap_ms === null ? '' : `, with a measured downtime of ${(last.gap_ms / 1000).toFixed(1)} s`;
    const what = last.from === last.to ? `${last.to} resumed the service` : `from ${last.from} to ${last.to}`;
    show(failover, link('/events?grep=VIP+owner', 'Last failover'), `: ${what}${downtime}.`);
  };
  const poll = async () => {
    try {
      showState(await (await fetch('/demo/state')).json());
    } catch {
      show(jobs, 'The demo has ended.');
    }
    setTimeout(poll, POLL_MS);
  };
  poll();

  if (location.pathname.startsWith('/tools')) {
    document.querySelector('main')?.prepend(make('p', { className: 'note' }, 'The demo cannot run a drill, which needs separate machines.'));
  }
  // The default would never move a printer here, because each one prints every few seconds.
  const idle = document.querySelector('form[action="/rebalance"] [name=idle]');
  if (idle?.value === '5m') idle.value = '2s';
})();
