import DefaultTheme from 'vitepress/theme';

// Imported last, so that it overrides the default theme's styles.
// oxlint-disable-next-line import/no-unassigned-import -- a style sheet exports nothing
import './style.css';

export default DefaultTheme;
