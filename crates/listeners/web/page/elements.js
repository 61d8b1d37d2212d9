// Replaces two elements of converse.js. The first definition of an element wins, so this script must run before it.

// Its footer loads images from other sites, which would learn who visits this page.
customElements.define("converse-footer", class extends HTMLElement {});

// The heading of the login form.
customElements.define("converse-brand-logo", class extends HTMLElement {
  connectedCallback() {
    this.innerHTML = `<span class="brand-heading"><span class="brand-name-wrapper brand-name-wrapper--fullscreen"><span class="brand-name">
      <span class="brand-name__text">Rookery</span><p class="byline">chat with converse.js</p></span></span></span>`;
  }
});
