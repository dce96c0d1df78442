// Trades a name and a password, or the browser's certificate, for a token.

import { call, keepToken } from './api.js';
import { field, form, h } from './dom.js';
import { sentence } from './text.js';

export const logIn = async (name, password) => {
  const basic = name && 'Basic ' + btoa(String.fromCharCode(...new TextEncoder().encode(`${name}:${password}`)));
  keepToken((await call('POST', ['login'], { authorization: basic })).token);
};

export const login = (page) => {
  let problem = '';
  const submit = async ({ user, password }) => {
    try {
      // A token may stand for the password, and needs no trading.
      if (password.value.startsWith('tidelog_')) {
        await call('GET', ['session'], { authorization: 'Bearer ' + password.value });
        keepToken(password.value);
      } else await logIn(user.value.trim(), password.value);
      page.restart();
    } catch (error) {
      problem = sentence(error.message);
      page.redraw();
    }
  };
  return {
    draw: () => [
      h('h1', {}, 'Log in'),
      h('p', { class: 'quiet' }, 'An administrator makes users with ', h('code', {}, 'tidelog user create NAME'), '.'),
      form({ class: 'form' }, submit,
        field('User', { name: 'user', required: true, autocomplete: 'username' }),
        field('Password or token', { name: 'password', type: 'password', required: true, autocomplete: 'current-password' }),
        h('div', { class: 'bar' }, h('button', { class: 'main' }, 'Log in'))),
      h('p', { class: 'bad', role: 'alert' }, problem),
    ],
  };
};
