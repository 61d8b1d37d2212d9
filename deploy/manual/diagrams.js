// Draws the page's Mermaid diagrams in the colours of the current theme. The library is large, so only these pages load it.
(() => {
  const blocks = [...document.querySelectorAll("code.language-mermaid")];
  if (blocks.length === 0) return;

  const diagrams = blocks.map((block) => ({ source: block.textContent, element: block.closest("pre") }));
  let theme;
  let drawings = 0;

  async function draw() {
    const wanted = getComputedStyle(document.documentElement).colorScheme === "dark" ? "dark" : "default";
    if (wanted === theme) return;
    theme = wanted;
    mermaid.initialize({ startOnLoad: false, theme });
    for (const diagram of diagrams) {
      const figure = document.createElement("figure");
      figure.className = "diagram";
      figure.innerHTML = (await mermaid.render(`diagram-${drawings++}`, diagram.source)).svg;
      diagram.element.replaceWith(figure);
      diagram.element = figure;
    }
  }

  const library = document.createElement("script");
  library.src = `${path_to_root}mermaid.min.js`;
  library.onload = () => {
    new MutationObserver(draw).observe(document.documentElement, { attributeFilter: ["class"] });
    draw();
  };
  document.head.append(library);
})();
